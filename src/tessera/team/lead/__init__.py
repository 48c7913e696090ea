"""Give tasks to other agents, and hear back.

Why: docs/decisions/team.md
"""
