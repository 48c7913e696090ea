"""Build batches of results, and summarize their responses."""

from __future__ import annotations

from typing import Any

from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tessera.queue.models import Receipt


def leased(store: Tessera, number: int, **fields: Any) -> list[str]:
    """Enqueue and lease tasks in `q`, each with token 1."""
    tasks = store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}, **fields}] * number)
    leases = store.claim_batch("q", "w", number)
    assert sorted(lease.task_id for lease in leases) == sorted(tasks)
    return tasks


def outcome(task_id: str, key: str | None = None, **fields: Any) -> dict[str, Any]:
    """Build a submit with token 1."""
    return {"task_id": task_id, "fencing_token": 1, "idempotency_key": key or f"k-{task_id}", **fields}


def words(results: list[Receipt | TesseraError]) -> list[str]:
    """Summarize each result as its error code or the task's new state."""
    return [one.code if isinstance(one, TesseraError) else one.state for one in results]
