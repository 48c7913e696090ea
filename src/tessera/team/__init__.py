"""The agents that a user runs, as a team: what each agent's MCP server does besides passing on calls."""
