"""Concurrency and rate limits, pauses, locks and budgets, which decide when a task or a step may start."""
