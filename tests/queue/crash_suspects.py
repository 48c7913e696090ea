"""Add tasks to a queue that counts crashes."""

from __future__ import annotations

from tessera.queue.models import Lease
from tests.support.harness import StoreHarness


def fill(harness: StoreHarness, worker: str = "w", slots: int = 16) -> list[Lease]:
    """Claim as a new worker does: first one task, then batches."""
    harness.store.announce_worker(worker, ["q"], slots)
    held: list[Lease] = []
    while len(held) < slots and (
        more := harness.store.claim_batch("q", worker, min(100, len(held) + 1, slots - len(held)))
    ):
        held += more
    return held


def add(harness: StoreHarness, count: int, **fields: object) -> None:
    harness.store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}, **fields}] * count)
