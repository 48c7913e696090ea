"""The PostgreSQL storage engine. Any number of processes can write to one database.

An operation locks the tasks, limits and budgets that its request names, and then reads. If it reads an
unlocked row, the engine locks the row and reruns it. Its writes, events and commit take one round trip.
Enqueues and pipeline steps first try cached rows, which the server verifies (`writer`). All else runs in
batches (`write_queue`), on connections from one `pool`. The outcome of a commit whose response was lost is
looked up, never assumed.

Why: docs/decisions/postgres.md
"""
