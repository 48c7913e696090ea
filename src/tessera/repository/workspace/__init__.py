"""Prepare a worktree for running commands, and launch processes in it."""
