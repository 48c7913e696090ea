"""Give a task function the arguments that a direct call would, although they are stored as JSON.

Canonical JSON sorts keys, has one type of number and of array, and keeps only the offset of a time zone. A
*layout* lists what that has lost. `describe.py` writes it when a task is enqueued, `restore.py` applies it in
the worker, and `layout.py` has its format.

Why: docs/decisions/durable.md#arguments-have-a-layout
"""
