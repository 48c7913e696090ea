"""Decide which expired tasks and outputs must be kept because a workflow still needs them.

See docs/decisions/retention.md#retention-never-changes-what-a-requeue-does
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress

from msgspec import DecodeError, Struct, json

from tessera.changes.names import derived_id, next_round_id, with_landings
from tessera.core.canonical_json import json_text
from tessera.core.names import CLEANUP_PREFIX
from tessera.core.states import CANCELLED, DEAD, ENDED
from tessera.queue.lifecycle.cleanup import cleanup_id
from tessera.queue.state import lineages
from tessera.queue.state.lineages import Lineages
from tessera.queue.state.tasks import named, numbered
from tessera.retention import sweeps
from tessera.retention.rows import EndedTask, WaiterRow
from tessera.storage.port import Transaction


class _CleanupMarker(Struct):
    task_id: str


class NeededTasks:
    """Decides which expired tasks and outputs must be kept because other tasks still need them."""

    def __init__(self, tx: Transaction, sweep: sweeps.Sweep) -> None:
        self._tx = tx
        self._sweep = sweep
        self.lineages = Lineages(tx)
        periods = sweeps.periods(tx)
        queues = tx.all("all_queues")
        teams = with_landings({queue.name for queue in queues})
        self._teams = {queue.queue for queue in queues if queue.name in teams}
        # Per queue, the time up to which finished tasks have expired.
        self.cutoffs = {
            queue.queue: tx.now - keep_us
            for queue in queues
            if (keep_us := periods.period_us("tasks", queue.name)) is not None
        }

    def outputs(self, tasks: Sequence[EndedTask]) -> set[int]:
        """Return the serials (row ids) of the tasks whose outputs must be kept.

        An output must be kept while the task's outcome may still be passed to a parent or dependent task,
        and until its sender has read it.
        """
        lineages = self.lineages
        lineages.load(task.serial for task in tasks)
        serials = sorted({serial for task in tasks for serial in lineages.serials(task.serial)})
        waiting: list[WaiterRow] = (
            self._tx.all("still_waiting", serials=json_text(serials)) if serials else []
        )
        needed = {lineages.origin(waiter.serial) for waiter in waiting if self._may_run(waiter)}
        unread = self._tx.all("sent_among", serials=json_text(serials)) if serials else []
        needed |= {lineages.origin(row.serial) for row in unread}
        return {task.serial for task in tasks if lineages.origin(task.serial) in needed}

    def tasks(self, tasks: Sequence[EndedTask]) -> set[int]:
        """Return the serials (row ids) of the tasks that cannot be removed yet."""
        if not tasks:
            return set()
        needed = self.outputs(tasks)
        needed |= _continued_in_later_round(self._tx, [task for task in tasks if task.queue in self._teams])
        cancelled = numbered(self._tx, (task.serial for task in tasks if task.state == CANCELLED))
        needed.update(lineages.survivors(self._tx, cancelled.values()))  # their ids still lead somewhere
        serials = json_text([task.serial for task in tasks])
        referenced = {
            row.value for row in self._tx.all("tasks_referenced", serials=serials, now=self._tx.now)
        }
        for task in tasks:
            if task.serial in referenced or any(
                member.state not in ENDED or not self.has_expired(member.queue, member.updated_at)
                for member in self.lineages.members(task.serial)
            ):
                needed.add(task.serial)
        return needed

    def resolves_remaining_task(self, serial: int, removed: Collection[int]) -> bool:
        """Return True if task `serial` must be kept as evidence that an earlier task was retried.

        For example, task A failed and was requeued as task B. If only B were deleted, A would look like an
        unresolved failure. `removed` holds the row ids of the tasks that are being deleted, which need no
        such evidence.
        """
        members = self.lineages.members(serial)
        last = max((member.serial for member in members if member.state != CANCELLED), default=None)
        return serial == last and any(
            member.serial < serial and member.serial not in removed for member in members
        )

    def _may_run(self, waiter: WaiterRow) -> bool:
        """Return True if a group of waiting tasks may still need the output that they depend on.

        `waiter` describes the group. Its tasks need the output until they have ended and can no longer be
        requeued.
        """
        if waiter.state not in ENDED or waiter.updated_at > self._sweep.cutoff(self._tx.now):
            return True
        is_unresolved = waiter.state == DEAD and not waiter.is_dismissed
        return is_unresolved and not self.has_expired(waiter.queue, waiter.updated_at)

    def has_expired(self, queue: int, ended_at: int) -> bool:
        """Return True if a task that ended at this time is past its queue's retention period."""
        return queue in self.cutoffs and ended_at <= self.cutoffs[queue]


def crashed_originals(tx: Transaction, tasks: Sequence[EndedTask]) -> dict[str, int]:
    """Map the ids of the clean-up tasks among `tasks` to the serials of the dead tasks they belong to.

    Such a clean-up must stay as long as its task, because it shows whether a plain retry is safe.
    """
    serials = [task.serial for task in tasks if task.task_id.startswith(CLEANUP_PREFIX)]
    if not serials:
        return {}
    task_ids = set()
    for row in tx.all("cleanup_markers", serials=json_text(serials)):
        with suppress(DecodeError):  # any client can record a step with that key
            task_ids.add(json.decode(row.value, type=_CleanupMarker).task_id)
    originals = named(tx, task_ids).values()
    return {cleanup_id(row.task_id): row.serial for row in originals if row.state == DEAD}


def _continued_in_later_round(tx: Transaction, tasks: Sequence[EndedTask]) -> set[int]:
    """Return the serials of the coding tasks for which a later round, or its landing, is unfinished.

    Such a task must stay: the user knows it by the id of its first round, and its budget counts the costs of
    every round.
    """
    serials = set()
    later = {next_round_id(task.task_id): task.serial for task in tasks}
    while later:
        owners = later | {derived_id("land", task_id): serial for task_id, serial in later.items()}
        found = named(tx, owners.keys())
        serials |= {owners[task_id] for task_id, row in found.items() if row.state not in ENDED}
        later = {next_round_id(task_id): serial for task_id, serial in later.items() if task_id in found}
    return serials
