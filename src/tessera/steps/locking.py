"""Tell the PostgreSQL and D1 storage engines how to schedule step operations.

The engines reserve threads for requests from workers with running tasks. `record_steps` runs on those
threads.
"""

from __future__ import annotations

from tessera.storage.hints import Hints

POSTGRES = D1 = Hints(pools={"record_steps": "holding"})
