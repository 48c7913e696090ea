"""Start and stop the processes of a worktree, and build their environment."""
