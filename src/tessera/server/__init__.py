"""The HTTP service: the API, MCP endpoint, metrics and web UI, with authentication and admission control."""
