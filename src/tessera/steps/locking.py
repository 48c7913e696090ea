"""Tell the PostgreSQL and D1 storage engines which thread pool runs `record_steps`.

It uses the pool that is reserved for workers that already hold a lease.
"""

from __future__ import annotations

from tessera.storage.hints import Hints

POSTGRES = D1 = Hints(pools={"record_steps": "holding"})
