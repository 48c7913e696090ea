"""Give the PostgreSQL engine the operation that empties the inbox."""

from __future__ import annotations

from tessera.queue.inbox.delivery import deliver
from tessera.storage.hints import Hints

POSTGRES = Hints(engine_operations={"deliver": deliver})
