"""Queues, tasks and leases.

Each main operation has a module of its name. A task is created by `enqueue` or `split`, and leased by
`claim`. Its worker calls `heartbeat` while it works, and then `submit`, `release` or `park`. `resume`
continues a parked task, and `cancel` ends an unfinished one.

An operation is a function of a transaction, the runtime, the caller and a request from `models.py`. It does
all its reads and checks before its first write. It names its SQL statements, which are in `statements.sql`.

The operations share `state` (reading and writing a task), `lifecycle` (leases, expiry and endings) and
`limits` (what may start). A task's *serial* is its row number, and its *brief* is its input.
"""
