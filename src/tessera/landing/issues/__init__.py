"""Turn a forge's labelled issues into tasks, and post each task's status as a comment on its issue."""
