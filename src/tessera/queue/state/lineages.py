"""Find the task that runs in place of another, because that one was requeued or is a duplicate.

A *lineage* is a chain of requeues: the original task, its replacement, and so on. The only stored link is
`tasks.requeued_from`. A requeue always continues from the lineage's current task, so a lineage does not
branch. Stores written by earlier releases can contain branches, however.

A coding task from version 0.9 or earlier has several stages in its lineage. Each was done when it handed the
work on, so such a task is *superseded*: its success says nothing about the work as a whole.

A *duplicate* arises in an application's transaction, where a call gets its id before its uniqueness is
decided. If the key is then taken, that id belongs to a cancelled task whose reason names the *survivor*.
That reason is the stored link between them, so its wording must not change.

Why: docs/decisions/leases-and-claims.md#a-successor-takes-the-failed-tasks-place
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, TypeVar

from tessera.core.canonical_json import json_text
from tessera.core.states import CANCELLED, DONE, ENDED, FAILED
from tessera.queue.rows import ListedTask, Member, NamedTask, OutcomeRow, TaskRow
from tessera.queue.state import queue_settings
from tessera.storage.port import Transaction

_DUPLICATE_PREFIX: Final = "a duplicate of task "
_DUPLICATE_SUFFIX: Final = ", which has the same unique key"


class Lineages:
    """A cache of lineages. A lineage is a chain of requeues: a task, its replacement, and so on.

    Only requeued tasks and their replacements have a lineage.
    """

    def __init__(self, tx: Transaction, serials: Iterable[int] = ()) -> None:
        self._tx = tx
        self._members: dict[int, list[Member]] = {}
        self.load(serials)

    def load(self, serials: Iterable[int]) -> None:
        """Load the requeue chains of the tasks in `serials` into the cache, with one query."""
        wanted = sorted(set(serials) - self._members.keys())
        rows: list[Member] = self._tx.all("lineages_of", serials=json_text(wanted)) if wanted else []
        by_origin: dict[int, list[Member]] = {}
        for row in rows:
            by_origin.setdefault(row.origin, []).append(row)
        self._members |= {serial: [] for serial in wanted}
        self._members |= {row.serial: by_origin[row.origin] for row in rows}

    def members(self, serial: int) -> Sequence[Member]:
        """Return all tasks in the same lineage (chain of requeues) as the given task, oldest first."""
        return self._members.get(serial, ())

    def serials(self, serial: int) -> list[int]:
        """Return the serials (row numbers) of all tasks in the given task's chain of requeues.

        The given task is always included.
        """
        return [member.serial for member in self.members(serial)] or [serial]

    def origin(self, serial: int) -> int:
        """Return the serial (row number) of the original task in the given task's chain of requeues.

        This number identifies the chain.
        """
        members = self.members(serial)
        return members[0].serial if members else serial

    def original_id(self, task: TaskRow) -> str:
        """Return the id of the first task in the given task's chain of requeues."""
        return next((member.task_id for member in self.members(task.serial)), task.task_id)

    def current(self, serial: int) -> int:
        """Return the serial (row number) of the current task in a chain of requeues.

        In order of preference, the current task is:

        1. The task that is still unfinished.
        2. The last task that was not cancelled, if it succeeded.
        3. The newest task.
        """
        members = self._since_superseded(serial)
        if not members:
            return serial
        uncancelled = [member for member in reversed(members) if member.state != CANCELLED]
        newest = uncancelled[0] if uncancelled and uncancelled[0].state == DONE else members[-1]
        return next((member for member in uncancelled if member.state not in ENDED), newest).serial

    def successor(self, serial: int) -> Member | None:
        """Return the latest replacement of a task, which may have been requeued several times.

        Cancelled replacements are ignored. Return None if there is no replacement.
        """
        later = (member for member in reversed(self._since_superseded(serial)) if member.serial > serial)
        return next((member for member in later if member.state != CANCELLED), None)

    def is_superseded(self, serial: int) -> bool:
        """Return True if a task belongs to an earlier stage of its work."""
        members = self._since_superseded(serial)
        return bool(members) and serial < members[0].serial

    def with_dependencies(self, task: TaskRow) -> int:
        """Return the serial (row number) under which a task's dependencies are stored.

        This is normally the task's own serial. Earlier Tessera releases did not copy dependencies when they
        requeued a task, so the result can be the serial of a predecessor.
        """
        if task.dependencies:
            return task.serial
        members = self.members(task.serial)
        for member in reversed(members):
            is_landing = member.queue != members[0].queue and self.is_superseded(member.serial)
            if member.serial < task.serial and member.dependencies and not is_landing:
                return member.serial
        return task.serial

    def _since_superseded(self, serial: int) -> Sequence[Member]:
        """Return the members of a lineage, from the first one that has the state of a change, if any."""
        members = self.members(serial)
        return members[next((index for index, member in enumerate(members) if member.holds_change), 0) :]


L = TypeVar("L", ListedTask, OutcomeRow)


def in_place(tx: Transaction, rows: list[L], *, children: bool) -> list[L]:
    """Sort a task's children or dependencies so that each requeued task keeps its original position.

    For example, if the children were A, B, C and B was requeued as B2, the result is A, B2, C. Order matters
    because handlers match results to inputs by index.

    Args:
        rows: The children or dependencies, oldest first.
        children: True if `rows` are children. Replaced tasks, such as B, are then removed from the result.
    """
    if all(row.requeued_from is None for row in rows):
        return rows
    lineages = Lineages(tx, (row.serial for row in rows if row.requeued_from is not None))
    if children:
        rows = list({lineages.origin(row.serial): row for row in rows}.values())
    return sorted(rows, key=lambda row: lineages.origin(row.serial))


def successors(
    tx: Transaction, rows: Iterable[TaskRow | NamedTask], *, with_superseded: bool = False
) -> dict[int, str]:
    """Find the replacement of each dead or cancelled task in `rows`, and optionally of each superseded one.

    Return a map from the old task's serial (row number) to the replacement's id. Tasks that were not requeued
    are omitted.
    """
    states = {row.serial: row.state for row in rows if row.state in (ENDED if with_superseded else FAILED)}
    lineages = Lineages(tx, states)
    replacements = {}
    for serial, state in states.items():
        if state in FAILED and (later := lineages.successor(serial)):
            replacements[serial] = later.task_id
        elif state == DONE and lineages.is_superseded(serial):
            current = lineages.current(serial)
            replacements[serial] = next(
                each.task_id for each in lineages.members(serial) if each.serial == current
            )
    return replacements


def has_old_chains(tx: Transaction, _runtime: object) -> bool:
    """Return True if `maintenance/old_changes` has yet to join the stages of some coding tasks."""
    return bool(tx.one("has_old_chains").value)


def may_be_replaced(tx: Transaction, task: NamedTask) -> bool:
    """Return False if a task certainly has no successor. That of a done task can only be a change's."""
    if task.state == DONE:
        return task.queue in queue_settings.queues_with(tx, "coding_agents")
    return task.state in FAILED


def surviving(tx: Transaction, task: TaskRow) -> TaskRow:
    """Return the task that runs in place of a duplicate, unless that was requeued. Else return `task`."""
    survivor = survivors(tx, [task]).get(task.serial)
    return task if survivor is None or successors(tx, [task]) else survivor


def current(tx: Transaction, task: TaskRow) -> TaskRow:
    """Return the current replacement of a requeued task or a duplicate, or else `task` itself."""
    if task.state not in ENDED:
        return task
    task = surviving(tx, task)
    serial = Lineages(tx, [task.serial]).current(task.serial)
    return task if serial == task.serial else tx.one("task_numbered", serial=serial)


def history(tx: Transaction, task: TaskRow) -> list[int]:
    """Return the serials (row numbers) of a task and its predecessors.

    Requeuing a task creates a new task, and the old task becomes its predecessor.
    """
    if task.requeued_from is None:
        return [task.serial]
    return [serial for serial in Lineages(tx, [task.serial]).serials(task.serial) if serial <= task.serial]


def duplicate_reason(task_id: str) -> str:
    """Return the reason with which a duplicate of the task `task_id` is cancelled."""
    return f"{_DUPLICATE_PREFIX}{task_id}{_DUPLICATE_SUFFIX}"


def survivor_id(cancel_reason: str | None) -> str | None:
    """Return the id that a duplicate's reason names, or None for any other reason."""
    if (
        cancel_reason
        and cancel_reason.startswith(_DUPLICATE_PREFIX)
        and cancel_reason.endswith(_DUPLICATE_SUFFIX)
    ):
        return cancel_reason.removeprefix(_DUPLICATE_PREFIX).removesuffix(_DUPLICATE_SUFFIX)
    return None


def survivors(tx: Transaction, rows: Iterable[TaskRow]) -> dict[int, TaskRow]:
    """Return the stored survivor of each duplicate among `rows`, by the duplicate's serial."""
    wanted = [(row, task_id) for row in rows if (task_id := survivor_id(row.cancel_reason))]
    if not wanted:
        return {}
    task_ids = json_text(sorted({task_id for _, task_id in wanted}))
    stored = {task.task_id: task for task in tx.all("each_task_named", task_ids=task_ids)}
    return {
        row.serial: survivor
        for row, task_id in wanted
        if (survivor := stored.get(task_id)) and _may_replace(survivor, row)
    }


def _may_replace(survivor: TaskRow, task: TaskRow) -> bool:
    """Return False if no delivery can have written this link. Any caller can cancel with such a reason."""
    return survivor.kind == task.kind and not task.attempts and survivor_id(survivor.cancel_reason) is None
