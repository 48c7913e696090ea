"""Logs, counters and traces of requests."""
