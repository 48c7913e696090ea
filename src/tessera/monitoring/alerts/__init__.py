"""Notifications about unanswered questions, dead tasks and stalled queues.

See docs/decisions/service.md#alerts-are-kept-in-the-store
"""
