"""Serve MCP tools over HTTP, at `/mcp`."""
