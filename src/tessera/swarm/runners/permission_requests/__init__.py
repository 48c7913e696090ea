"""Understand an agent's permission requests, and ask a person about those that no rule allows."""
