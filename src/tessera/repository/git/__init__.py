"""Git operations: the user's checkout, Tessera's private clone, its worktrees and the remote."""
