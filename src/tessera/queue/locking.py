"""Concurrency control for task operations: row locks on PostgreSQL, optimistic checks on D1.

The storage engines find the constants `POSTGRES` and `D1` by name. `storage/hints.py` explains their fields.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera.queue.models import Empty, EnqueuedBatch, TaskBatch, TaskSpec
from tessera.queue.rows import Descendant, NamedTask, Part, ResultRow, TaskRow
from tessera.storage.hints import Hints, Kind, Lock, Locks, Planner

_CLAIMS = ("claim", "claim_batch")
_SUBMITS = ("submit", "submit_batch", "submit_and_claim")
_HEARTBEATS = ("heartbeat", "heartbeat_batch", "reclaim")
# Claims and lease holders get separate threads, so that a burst of claims cannot make a lease expire.
_POOLS = dict.fromkeys(_CLAIMS, "claiming") | dict.fromkeys((*_HEARTBEATS, *_SUBMITS), "holding")
_LISTS = ("submits", "heartbeats", "tasks", "appends")  # the request fields whose entries name tasks
_CANDIDATES = frozenset({"next_ready", "next_ready_in_lanes", "next_grouped", "first_in_groups"})
_SKIP_LOCKED = _CANDIDATES | {"lapsed_in_queue", "due_in_queue", "expired_in_queue"}
_SKIP_CHECKS = frozenset({"passed_over", "passed_over_in_lanes", "groups_passed_over"})
_TASKS_PER_PART = 64


def _add_locks(locks: Locks, planner: Planner, operation: str, request: Any) -> None:
    """Add to `locks` the task ids and idempotency keys that must be locked before `request` runs."""
    is_claim = operation in _CLAIMS or operation == "submit_and_claim"
    if is_claim and isinstance(key := getattr(request, "idempotency_key", None), str):
        locks.others.add(Lock(Kind.CLAIM_KEYS, (key,)))
    if operation in ("requeue", "requeue_tasks"):  # these also lock relatives that the request does not name
        locks.others.add(Lock(Kind.REQUEUES))
    if operation in ("define_queue", "pause_queue", "resume_queue"):
        locks.others.add(Lock(Kind.QUEUE_SETTINGS))
    entries = [request, *(entry for name in _LISTS for entry in getattr(request, name, ()))]
    ids = {entry.task_id for entry in entries if isinstance(getattr(entry, "task_id", None), str)}
    ids.update(getattr(request, "task_ids", None) or ())
    if operation in ("cancel", "cancel_tasks"):
        locks.families |= ids  # with their descendants
    elif operation in _SUBMITS:
        locks.ending |= ids
    locks.tasks |= ids
    for entry in entries:
        locks.tasks.update(getattr(entry, "dependency_ids", ()))


def _is_plain(spec: TaskSpec) -> bool:
    """Return True if a new task has no timer, and nothing that relates it to other tasks."""
    is_related = spec.dependency_ids or spec.uses or spec.alone or spec.unique_key is not None
    has_address = spec.sender or spec.recipient
    return not (is_related or has_address or spec.delay_seconds or spec.cancel_after_seconds)


def _enqueue_in_parts(enqueue: Callable[[TaskBatch], EnqueuedBatch], batch: TaskBatch) -> EnqueuedBatch:
    """Enqueue plain tasks as several batches. A unique index rejects an id that is in two of them."""
    task_ids: list[str] = []
    for start in range(0, len(batch.tasks), _TASKS_PER_PART):
        task_ids += enqueue(TaskBatch(tasks=batch.tasks[start : start + _TASKS_PER_PART])).task_ids
    return EnqueuedBatch(task_ids=task_ids)


POSTGRES = Hints(
    pools=_POOLS
    | dict.fromkeys(("release", "park", "split", "fan_out", "update_waits", "advance_code_change"), "holding")
    | dict.fromkeys(_SUBMITS, "submitting"),
    locks=(_add_locks,),
    sizes={"submit_and_claim": lambda request: len(request.submits)},
    locked_rows=(TaskRow, NamedTask, Descendant),
    skip_locked=_SKIP_LOCKED,
    takes_free_locks=dict.fromkeys(_SKIP_LOCKED - {"next_grouped"}, Kind.TASKS),
    skip_checks=_SKIP_CHECKS,
    empty_results=(Empty,),
    optimistic={"enqueue": _is_plain, "enqueue_batch": lambda batch: all(map(_is_plain, batch.tasks))},
    in_parts={"enqueue_batch": _enqueue_in_parts},
    optimistic_writes=frozenset({"insert_task", "insert_brief", "insert_budget", "index_label"}),
    assumed_empty=frozenset({"tasks_named"}),
)
D1 = Hints(
    pools=_POOLS,
    # Results never change, and a task's `revision` increases with every change except a lease extension.
    version_columns={
        TaskRow: ("serial", "revision", "expires_at"),
        ResultRow: ("result",),
        NamedTask: ("serial", "state"),
        Descendant: ("serial", "state", "fencing_token", "dependents"),
        Part: ("serial", "state", "fencing_token", "dependents"),
    },
    # `save_task` checks candidates when it writes them. The other results only had to be true when read.
    may_change=_CANDIDATES
    | _SKIP_CHECKS
    | {"next_ready_for"}
    | {"earliest_due", "slot_clock", "next_groups", "held_in_lanes", "budget_named", "label_budgets"},
)
