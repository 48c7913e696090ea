"""Live sessions: agent programs in terminals that a person can sit down at, which take tasks when idle.

Why: docs/decisions/swarm.md#a-live-session-is-woken-with-its-task
"""
