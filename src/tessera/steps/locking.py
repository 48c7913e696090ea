"""Scheduling hints for step operations on PostgreSQL and D1.

`record_steps` is called by workers with running tasks, so it runs in the thread pool that is reserved for
their requests.
"""

from __future__ import annotations

from tessera.storage.hints import Hints

POSTGRES = D1 = Hints(pools={"record_steps": "holding"})
