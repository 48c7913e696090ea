"""Prepare a worktree for an agent or the check: copy settings, install dependencies and run `setup`."""
