"""Agents that study code without changing it: the planner and the reviewer.

They run in a temporary worktree, which is discarded afterwards.
"""
