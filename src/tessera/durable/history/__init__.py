"""A task's history, and the rules by which a replay follows it. Only `journal` does I/O.

Why: docs/decisions/replay.md
"""
