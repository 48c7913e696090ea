"""The repository that a team works on: its settings, git, forges, worktrees, sandbox and check."""
