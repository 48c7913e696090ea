"""The addresses that workers have announced.

They are kept in `meta`, where every node that shares the store reads them. A row's
name identifies a worker, a queue and an address, and its value is the time of the announcement. It counts
only if that was the worker's latest, since a worker can restart under the same name without addresses.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import product
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.monitoring.triage.rows import Announcement
from tessera.storage.port import Transaction

_ADDRESS_PREFIX: Final = "worker_address "


def _save_addresses(tx: Transaction, worker: str, queues: Iterable[str], addresses: Iterable[str]) -> None:
    """Record the addresses of the announcement that this transaction writes."""
    for queue, address in product(sorted(set(queues)), sorted(set(addresses))):
        tx.write("set_meta", name=_ADDRESS_PREFIX + json_text([worker, queue, address]), value=tx.now)


def _addresses_by_announcement(tx: Transaction, after: int) -> dict[Announcement, list[str]]:
    """Return the sorted addresses of the announcements after a time."""
    found: dict[Announcement, list[str]] = {}
    for row in tx.all("worker_addresses", after=after):
        worker, queue, address = msgspec.json.decode(row.name.removeprefix(_ADDRESS_PREFIX))
        found.setdefault(Announcement(worker, queue, row.seen_at), []).append(address)
    return found
