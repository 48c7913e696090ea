"""Build the tasks that are about to be inserted, and deduplicate them by unique key.

While one task holds a unique key, no other task is created with it. Each key has a row that identifies the
task holding the key. The row is replaced by compare-and-swap. If two processes both see that a key is free,
only one creates a task, and the other process receives that same task.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.core.limits import SECOND_US
from tessera.core.states import DONE, ENDED
from tessera.queue.limits import resources
from tessera.queue.models import TaskSpec
from tessera.queue.rows import KeyHolder, QueueRow, TaskKey, TaskRow, UniqueKey
from tessera.queue.state import briefs, routes, tasks, titles
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction

CLAIMED: Final = "claimed"  # the `unique_until` value that frees a key once its task is claimed


def build(
    tx: Transaction,
    facts: list[Any],
    task_id: str,
    queue: QueueRow,
    kind: str,
    effect: int,
    brief: str,
    title: str | None = None,
    uses: str | None = None,
    labels: str | None = None,
) -> NewTask:
    """Build a task that has no links, timers or budget yet. `brief` is its input.

    `facts` has the settings that are stored unchanged, such as the priority, from `tasks.fact_values`.
    """
    sha256 = briefs.digest(brief)
    title = titles.of_task(title, brief)
    uses = resources.uses_in_queue(tx, queue, uses, labels)
    # Keyword arguments would slow down a batch of enqueues by several percent.
    return NewTask(*[*facts, task_id, queue.queue, kind, effect, brief, sha256, title, tx.now, uses, labels])


def copy_of(
    tx: Transaction, source: TaskRow, task_id: str, brief: briefs.Brief, title: str | None
) -> NewTask:
    """Build a task with the input and the settings of `source`, but without its links, timers and route."""
    facts = tasks.fact_values(source)
    queue = tasks.queue_of(tx, source)
    uses = routes.own_uses(source)
    task = build(
        tx, facts, task_id, queue, source.kind, source.effect, brief.text, title, uses, source.labels
    )
    return replace(
        task,
        budget=source.budget,
        requirement=source.requirement,
        traceparent=brief.traceparent,
        layout=brief.layout,
    )


def key_holders(tx: Transaction, specs: Sequence[TaskSpec]) -> dict[tuple[int, str], KeyHolder]:
    """Find which task last used each of the unique keys in `specs`.

    Return these tasks in a dict, by (queue number, unique key).
    """
    wanted: dict[str, set[str]] = {}
    for spec in specs:
        if spec.unique_key is not None:
            wanted.setdefault(spec.queue, set()).add(spec.unique_key)
    queues: list[QueueRow | None] = [tx.one("queue_named", name=name) for name in sorted(wanted)]
    return key_holders_of(tx, {queue.queue: wanted[queue.name] for queue in queues if queue is not None})


def key_holders_of(tx: Transaction, wanted: Mapping[int, set[str]]) -> dict[tuple[int, str], KeyHolder]:
    """Find the latest task that was enqueued with each of the given `unique_key` values.

    `wanted` maps queue ids to the values to look up. The result maps `(queue id, unique_key)` to the task.
    """
    return {
        (queue, row.unique_key): row
        for queue, keys in wanted.items()
        for row in tx.all("key_holders", queue=queue, keys=json_text(sorted(keys)))
    }


def holds_key(holder: KeyHolder, now: int) -> bool:
    """Return True if a task still blocks new tasks with the same `unique_key`.

    By default, a task blocks duplicates until it ends, plus an optional period after it succeeds. If it was
    enqueued with `unique_until="claimed"`, it blocks them only until it is claimed.
    """
    if holder.after_end is None:
        return holder.attempts == 0 and holder.state not in ENDED
    if holder.state == DONE:
        return now < holder.updated_at + holder.after_end
    return holder.state not in ENDED


def key_after_end(spec: TaskSpec) -> int | None:
    """Return how long a task keeps blocking duplicates after it succeeds, in microseconds.

    Return None for `unique_until="claimed"`, where blocking ends as soon as a worker claims the task.
    """
    if spec.unique_until == CLAIMED:
        return None
    return int(spec.unique_seconds * SECOND_US)


class Inheritance:
    """Passes a failed task's `unique_key` on to the new task that a requeue creates in its place."""

    def __init__(self, tx: Transaction) -> None:
        self._tx = tx
        self._keys: dict[int, TaskKey] = {}
        self._holders: dict[tuple[int, str], KeyHolder] = {}
        self._taken: dict[tuple[int, str], str] = {}  # keys taken by successors in this transaction

    def load(self, queues: Mapping[int, int]) -> None:
        """Load the unique keys of the tasks that are being requeued, and find who holds each key now.

        `queues` maps each task's serial (row number) to the id of the queue in which it will run again.
        """
        wanted: dict[int, set[str]] = {}
        for key in self._tx.all("original_keys", serials=json_text(sorted(queues))):
            self._keys[key.serial] = key
            wanted.setdefault(queues[key.serial], set()).add(key.unique_key)
        self._holders |= key_holders_of(self._tx, wanted)

    def take(self, new: NewTask, lineage: Sequence[int]) -> NewTask:
        """Return a copy of `new` with the `unique_key` of the failed task that it replaces.

        Args:
            lineage: The row numbers of the original task and of all its requeued copies. Their keys must
                already have been loaded with `self.load`.

        Raises:
            InvalidState: Another task now holds the key.
        """
        key = next((self._keys[serial] for serial in lineage if serial in self._keys), None)
        if key is None:
            return new
        queue_and_key = new.queue, key.unique_key
        holder = self._holders.get(queue_and_key)
        other = self._taken.get(queue_and_key)
        if holder is not None and holder.serial not in lineage and holds_key(holder, self._tx.now):
            other = holder.task_id
        if other is not None:
            raise InvalidState(
                f"task {other} holds the same unique key: use that task, or try again after it has ended. "
                "A task enqueued with `unique_seconds` keeps the key for that long after it succeeds"
            )
        self._taken[queue_and_key] = new.task_id
        previous_holder = 0 if holder is None else holder.serial
        return replace(
            new, unique_key=key.unique_key, unique_after=key.after_end, unique_before=previous_holder
        )


class Move(Struct, frozen=True):
    """A pending update that makes a task's `unique_key` follow the task to another queue."""

    old: UniqueKey
    queue: int
    unique_key: str
    task_id: str
    unique_after: int | None
    unique_before: int

    def write(self, tx: Transaction) -> None:
        """Transfer the moved task's deduplication key from its old queue to its new queue."""
        tx.save("free_unique_key", self.old)
        tx.save("hold_unique_key", self)


def moved_keys(tx: Transaction, moving: Sequence[TaskRow]) -> tuple[list[Move], dict[str, str]]:
    """Plan the transfer of each task's `unique_key` to the queue that the task is moving to.

    Each row in `moving` must already name the new queue. Return `(moves, conflicts)`. `conflicts` lists the
    tasks whose key is already taken in the new queue, as `{task id: id of the task that has the key}`.
    """
    by_serial = {task.serial: task for task in moving}
    keys: list[UniqueKey] = tx.all("keys_of_tasks", serials=json_text(sorted(by_serial))) if moving else []
    moves: dict[tuple[int, str], Move] = {}
    conflicts: dict[str, str] = {}
    for key in keys:
        task = by_serial[key.serial]
        # Skip a key that is already in the right queue, or that a claim has freed.
        if key.queue == task.queue or (key.after_end is None and task.attempts):
            continue
        holder = tx.one("key_holders", queue=task.queue, keys=json_text([key.unique_key]))
        active_holder = holder if holder is not None and holds_key(holder, tx.now) else None
        other = moves.get((task.queue, key.unique_key), active_holder)
        if other is not None:
            conflicts[task.task_id] = other.task_id
        else:
            previous_holder = 0 if holder is None else holder.serial
            move = Move(key, task.queue, key.unique_key, task.task_id, key.after_end, previous_holder)
            moves[task.queue, key.unique_key] = move
    return [move for _, move in sorted(moves.items())], conflicts


def validate_uniqueness(spec: TaskSpec) -> None:
    """Raise `InvalidRequest` if a spec's uniqueness options are incomplete or contradictory."""
    if spec.unique_key is None and (spec.unique_until is not None or spec.unique_seconds):
        raise InvalidRequest("unique_key: required when unique_until or unique_seconds is set")
    if spec.unique_until == CLAIMED and spec.unique_seconds:
        raise InvalidRequest(
            "unique_seconds: cannot be combined with unique_until 'claimed', which stops blocking duplicates "
            "as soon as the task is claimed: omit one of the two"
        )
