"""Concurrency limits, rate limits, pauses and resource locks: what decides whether a ready task may start."""
