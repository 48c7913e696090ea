"""Find the queues in which something has changed, so that the web UI can update its open pages."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from tessera.core.runtime import Runtime
from tessera.storage.port import Transaction

_EVENTS_READ_MAX: Final = 20_000


class Snapshot(Struct, frozen=True):
    """The latest event number (`seq`), and the queues that have changed since an earlier snapshot.

    `changed` is one of:

    - A set of queue names. An event that belongs to no queue adds None to the set.
    - None, if it is unknown what has changed.
    """

    seq: int
    running: dict[str, int]  # covers progress, transcripts and steps, which write no event
    changed: frozenset[str | None] | None


def snapshot(tx: Transaction, runtime: Runtime, earlier: Snapshot | None) -> Snapshot:
    """Find out which queues have had activity since `earlier`, the result of the previous call."""
    seq = tx.one("last_seq").value or 0
    running = {row.name: row.mark for row in tx.all("marks_of_running")}
    if earlier is None or not 0 <= seq - earlier.seq <= _EVENTS_READ_MAX:
        return Snapshot(seq, running, None)
    logged = tx.all("queues_with_events", after=earlier.seq, until=seq) if seq > earlier.seq else []
    reported = {name for name, _ in running.items() ^ earlier.running.items()}
    return Snapshot(seq, running, frozenset(reported | {row.name for row in logged}))
