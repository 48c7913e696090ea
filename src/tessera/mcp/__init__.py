"""A Model Context Protocol (MCP) server: Tessera's tools, and the SDK that serves them."""
