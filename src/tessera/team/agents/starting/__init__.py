"""Decide whether a task may start, and prepare its worktree."""
