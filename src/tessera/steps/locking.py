"""Scheduling hints for step operations on PostgreSQL and D1.

Only a worker that holds a lease calls `record_steps`, so it runs in the thread pool for lease holders.
"""

from __future__ import annotations

from tessera.storage.hints import Hints

POSTGRES = D1 = Hints(pools={"record_steps": "holding"})
