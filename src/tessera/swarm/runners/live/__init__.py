"""Live sessions: interactive agent programs in tmux, which take tasks when idle. Users can attach to them.

Why: docs/decisions/swarm.md#a-live-session-is-woken-with-its-task
"""
