"""Tell the PostgreSQL and D1 storage engines which thread pool runs the operations of a step.

They use the pool that is reserved for workers that already hold a lease.
"""

from __future__ import annotations

from tessera.storage.hints import Hints

POSTGRES = D1 = Hints(pools=dict.fromkeys(("record_steps", "start_step", "append_streams"), "holding"))
