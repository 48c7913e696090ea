"""Tasks that are unique by a key: while one of them stands for its key, no second one is made.

The row of a key names the task that stands for it. Whoever puts another task in its place compares that row.
So if two processes find a key free at the same time, one makes the task and the other finds that task.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.core.limits import SECOND_US
from tessera.core.states import DONE, ENDED
from tessera.queue.models import TaskSpec
from tessera.queue.rows import KeyHolder, QueueRow, TaskKey, TaskRow, UniqueKey
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction

CLAIMED: Final = "claimed"  # the word for a key that is free again once its task was claimed


def holders(tx: Transaction, specs: Sequence[TaskSpec]) -> dict[tuple[int, str], KeyHolder]:
    """Which tasks were last made for the keys of some specs, by queue and key."""
    wanted: dict[str, set[str]] = {}
    for spec in specs:
        if spec.unique_key is not None:
            wanted.setdefault(spec.queue, set()).add(spec.unique_key)
    queues: list[QueueRow | None] = [tx.one("queue_named", name=name) for name in sorted(wanted)]
    return _holders(tx, {queue.queue: wanted[queue.name] for queue in queues if queue is not None})


def _holders(tx: Transaction, wanted: Mapping[int, set[str]]) -> dict[tuple[int, str], KeyHolder]:
    return {
        (queue, row.unique_key): row
        for queue, keys in wanted.items()
        for row in tx.all("key_holders", queue=queue, keys=json_text(sorted(keys)))
    }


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


class Inheritance:
    """Passes the unique keys of requeued tasks on to their successors."""

    def __init__(self, tx: Transaction) -> None:
        self._tx = tx
        self._keys: dict[int, TaskKey] = {}
        self._holders: dict[tuple[int, str], KeyHolder] = {}
        self._taken: dict[tuple[int, str], str] = {}  # by successors in this transaction

    def load(self, queues: Mapping[int, int]) -> None:
        """Load the keys of some tasks and their holders. `queues` maps serials to the successors' queues."""
        wanted: dict[int, set[str]] = {}
        for key in self._tx.all("original_keys", serials=json_text(sorted(queues))):
            self._keys[key.serial] = key
            wanted.setdefault(queues[key.serial], set()).add(key.unique_key)
        self._holders |= _holders(self._tx, wanted)

    def take(self, new: NewTask, lineage: Sequence[int]) -> NewTask:
        """Return a successor with the key of its lineage (loaded serials), if that has one.

        Raises:
            InvalidState: Another task holds the key.
        """
        key = next((self._keys[serial] for serial in lineage if serial in self._keys), None)
        if key is None:
            return new
        place = new.queue, key.unique_key
        holder, other = self._holders.get(place), self._taken.get(place)
        if holder is not None and holder.serial not in lineage and stands(holder, self._tx.now):
            other = holder.task_id
        if other is not None:
            raise InvalidState(f"task {other} holds its unique key: use that task, or requeue after it ends")
        self._taken[place] = new.task_id
        before = 0 if holder is None else holder.serial
        return replace(new, unique_key=key.unique_key, unique_after=key.after_end, unique_before=before)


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
