"""Concurrency limits, rate limits, pauses and resource locks, which decide when a ready task may start."""
