"""Live sessions: interactive agent programs that run in tmux and take tasks when they are idle.

Users can attach to a live session to watch it or type in it.

Tessera configures its MCP tools and hooks through the agent program's command-line arguments, so the user's
settings files are not modified.

Why: docs/decisions/coding-agents.md#a-live-session-is-woken-with-its-task
"""
