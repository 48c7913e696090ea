"""Workspaces and lite claims, which an ordered log decides verifiably. See README.md in this package."""
