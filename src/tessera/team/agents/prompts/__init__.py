"""Compose an agent's prompts."""
