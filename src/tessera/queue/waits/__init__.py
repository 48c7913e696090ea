"""Concurrent waits: a task that waits for groups of children, questions and a timer at the same time.

Why: docs/decisions/waits.md
"""
