"""Authenticate callers, and limit the rate of their requests."""
