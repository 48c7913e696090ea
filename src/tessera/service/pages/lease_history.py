"""A task's lease history, reconstructed from its events."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.queue.models import Event

# Labels for the event types that end a lease.
ENDS: Final = {
    "submitted": "submitted", "retry_scheduled": "failed", "dead_lettered": "failed",
    "lease_lapsed": "lease expired", "released": "released", "parked": "parked for input",
    "split": "split", "cancelled": "cancelled", "renewed": "renewed",
}  # fmt: skip


class LeaseRecord(Struct, frozen=True):
    """One lease of a task: who held it, when it started and when it ended.

    `ended_at` is None if the lease is still active, or if the events that were read do not include its end.
    """

    fencing_token: int
    worker: str | None
    key_id: str | None
    claimed_at: str
    heartbeats: int = 0
    ended_at: str | None = None
    ended_by: str | None = None


def leases_of(events: Sequence[Event]) -> list[LeaseRecord]:
    """Return the leases found in a sequence of a task's events, oldest first."""
    leases: dict[int, LeaseRecord] = {}
    for event in events:
        token = event.fencing_token
        if token is None:
            continue
        if event.type in ("claimed", "renewed"):
            previous = leases.get(token - 1)
            if event.type == "renewed" and previous is not None:
                leases[token - 1] = replace(previous, ended_at=event.at, ended_by=event.type)
            leases[token] = LeaseRecord(token, event.worker, event.key_id, event.at)
        elif (lease := leases.get(token)) is not None and lease.ended_at is None:
            if event.type == "heartbeat":
                leases[token] = replace(lease, heartbeats=lease.heartbeats + 1)
            elif event.type in ENDS:
                leases[token] = replace(lease, ended_at=event.at, ended_by=event.type)
    return list(leases.values())
