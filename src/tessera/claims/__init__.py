"""Workspaces (tenants) and lite claims: task claims that are decided by an ordered log.

Agents that compete for a task each append a message to the log, and the earliest message wins. Third parties
can verify the decision by reading the log. See README.md in this package.
"""
