"""Confine every process that runs an agent's code. docs/security.md lists the guarantees."""
