"""Agents that only read and answer, in a worktree that is thrown away: the planner and the reviewer."""
