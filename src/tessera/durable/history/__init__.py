"""A task's history, and the rules by which a replay follows it. Nothing here does I/O.

Why: docs/decisions/replay.md
"""
