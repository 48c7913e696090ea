"""Tasks that are unique by a key: while one of them stands for its key, no second one is made.

The row of a key names the task that stands for it. Whoever puts another task in its place compares that row.
So if two processes find a key free at the same time, one makes the task and the other finds that task.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.states import DONE, ENDED
from tessera.queue.models import TaskSpec
from tessera.queue.rows import KeyHolder, QueueRow, TaskRow, UniqueKey
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction

CLAIMED: Final = "claimed"  # the word for a key that is free again once its task was claimed


def holders(tx: Transaction, specs: Sequence[TaskSpec]) -> dict[tuple[int, str], KeyHolder]:
    """Which tasks were last made for the keys of some specs, by queue and key."""
    wanted: dict[str, set[str]] = {}
    for spec in specs:
        if spec.unique_key is not None:
            wanted.setdefault(spec.queue, set()).add(spec.unique_key)
    found: dict[tuple[int, str], KeyHolder] = {}
    for name, keys in sorted(wanted.items()):
        queue: QueueRow | None = tx.one("queue_named", name=name)
        if queue is not None:
            rows: Iterable[KeyHolder] = tx.all("key_holders", queue=queue.queue, keys=json_text(sorted(keys)))
            found |= {(queue.queue, row.unique_key): row for row in rows}
    return found


def stands(holder: KeyHolder, now: int) -> bool:
    """Whether the task still stands for its key: it waits, or waits or runs, or has succeeded lately."""
    if holder.after_end is None:
        return holder.attempts == 0 and holder.state not in ENDED
    if holder.state == DONE:
        return now < holder.updated_at + holder.after_end
    return holder.state not in ENDED


def after_end(spec: TaskSpec) -> int | None:
    """For how many microseconds after its end a new task stands for its key; None: until it is claimed."""
    if spec.unique_until == CLAIMED:
        return None
    return int(spec.unique_seconds * SECOND_US)


def inherited(tx: Transaction, new: Sequence[NewTask]) -> list[NewTask]:
    """New tasks that go on with others' work stand for their keys, unless another task does already."""
    before = {task.requeued_from for task in new}
    rows: list[UniqueKey] = tx.all("keys_of_tasks", serials=json_text(sorted(one for one in before if one)))
    keys = {(row.serial, row.queue): row for row in rows}
    return [
        task
        if (key := keys.get((task.requeued_from or 0, task.queue))) is None
        else replace(task, unique_key=key.unique_key, unique_after=key.after_end, unique_before=key.serial)
        for task in new
    ]


class Move(Struct, frozen=True):
    """A key that goes with its task to another queue."""

    old: UniqueKey
    queue: int
    unique_key: str
    task_id: str
    unique_after: int | None
    unique_before: int

    def write(self, tx: Transaction) -> None:
        """Free the key in the old queue, and hold it in the new one."""
        tx.save("free_unique_key", self.old)
        tx.save("hold_unique_key", self)


def moved(tx: Transaction, moving: Sequence[TaskRow]) -> tuple[list[Move], dict[str, str]]:
    """The keys that go with some tasks, given as they are in their new queues. And the tasks that cannot go,
    each with the task that stands for its key there.
    """
    by_serial = {task.serial: task for task in moving}
    keys: list[UniqueKey] = tx.all("keys_of_tasks", serials=json_text(sorted(by_serial))) if moving else []
    moves: dict[tuple[int, str], Move] = {}
    taken: dict[str, str] = {}
    for key in keys:
        task = by_serial[key.serial]
        if key.queue == task.queue or (key.after_end is None and task.attempts):  # it is there, or free again
            continue
        holder = tx.one("key_holders", queue=task.queue, keys=json_text([key.unique_key]))
        standing = holder if holder is not None and stands(holder, tx.now) else None
        if (other := moves.get((task.queue, key.unique_key), standing)) is not None:
            taken[task.task_id] = other.task_id
        else:
            before = 0 if holder is None else holder.serial
            move = Move(key, task.queue, key.unique_key, task.task_id, key.after_end, before)
            moves[task.queue, key.unique_key] = move
    return [move for _, move in sorted(moves.items())], taken


def refuse_unclear(spec: TaskSpec) -> None:
    """Refuse what says how long a key counts without a key, or in two ways."""
    if spec.unique_key is None and (spec.unique_until is not None or spec.unique_seconds):
        raise InvalidRequest("unique_key: missing, and without it nothing makes the task unique")
    if spec.unique_until == CLAIMED and spec.unique_seconds:
        raise InvalidRequest("unique_seconds: counts from the task's end, so leave out unique_until")
