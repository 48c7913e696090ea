"""Joined agents: sessions of Claude Code, Codex or opencode that the user runs, and that work on a queue.

All of this runs in the session's MCP server, `tessera mcp stdio`. `joining` finds the session, and
`joined_session` wakes it when there are tasks. `routing` passes each tool call to a `Teammate`, which runs
the `tools` and keeps the `leases` of the tasks that the agent has claimed.
"""
