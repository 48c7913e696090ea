"""Agents that work as one team: those in the user's terminals, and those that Tessera starts."""
