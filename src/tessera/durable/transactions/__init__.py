"""Notice a step that leaves an uncommitted write in the application's database.

Observing must never change what the application's connection does.
The coroutines here suspend only for async drivers, so synchronous steps run them without an event loop.

Why: docs/decisions/replay.md#uncommitted-writes
"""
