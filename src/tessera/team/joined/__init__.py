"""The agents that a user runs: what each one's MCP server does besides passing on calls."""
