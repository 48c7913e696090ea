"""Live sessions: interactive agent programs that run in tmux and take tasks when they are idle.

Users can attach to a live session to watch it or type in it.

Tools and hooks are passed on the command line, so that the user's settings are not modified.

Why: docs/decisions/swarm.md#a-live-session-is-woken-with-its-task
"""
