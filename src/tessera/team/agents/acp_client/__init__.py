"""The client's side of the Agent Client Protocol (ACP)."""
