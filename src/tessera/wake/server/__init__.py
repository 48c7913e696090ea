"""The wake service's process: its connections, request handlers and dispatcher."""
