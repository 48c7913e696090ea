"""Workspaces and lite claims.

When agents compete for a task with lite claims, an ordered log decides who gets the task, and third parties
can verify the decision. See README.md in this package.
"""
