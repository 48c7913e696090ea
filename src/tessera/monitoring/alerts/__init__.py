"""Notifications about unanswered questions, permanently failed tasks, stalled queues and expiring API keys.

`notifier.py` runs the loop, `detection.py` finds the alerts, and `channels.py` delivers them.

See docs/decisions/service.md#alerts-are-kept-in-the-store
"""
