repository
tessera mcp install claude --queue jobs --yes
