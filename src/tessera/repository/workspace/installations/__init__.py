"""Reuse what `[workspace] install` has installed, so that agents and the check start with warm worktrees.

Why: docs/decisions/coding-agents.md#installations-are-reused-not-worktrees
"""
