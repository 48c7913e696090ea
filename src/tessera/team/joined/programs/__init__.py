"""What an MCP server can learn from each agent program about the conversations that it serves."""
