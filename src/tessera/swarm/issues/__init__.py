"""Turn a forge's labelled issues into tasks, and report on them in a comment."""
