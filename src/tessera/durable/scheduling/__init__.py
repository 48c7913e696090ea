"""Run an async task function on an ordinary event loop, and deliver its history to it in order.

Why: docs/decisions/replay.md
"""
