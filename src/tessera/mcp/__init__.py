"""A Model Context Protocol (MCP) server: the protocol, the stdio transport and Tessera's tools."""
