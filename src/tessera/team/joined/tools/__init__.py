"""The MCP tools of an agent that has joined a queue."""
