"""Decide an agent's permission requests, and remember people's answers."""
