"""The built-in HTTP server, and the adapter for ASGI servers."""
