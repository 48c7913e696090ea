"""Commands that give an agent Tessera's tools over MCP."""
