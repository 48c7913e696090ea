"""The MCP tools that an agent uses while it works on a task."""
