"""Get an agent's commits into the target branch: gates, review, the merge queue and pull requests."""
