"""Find a task's lineage: the task and all its predecessors and successors through requeues.

Only `tasks.requeued_from` is stored. A requeue always extends the current task, so a lineage is a chain, but
stores written by earlier releases can contain branches.

Why: docs/decisions/leases-and-claims.md#a-successor-takes-the-failed-tasks-place
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TypeVar

from tessera.core.canonical_json import json_text
from tessera.core.states import CANCELLED, DONE, ENDED, FAILED
from tessera.lineage.rows import Member
from tessera.queue.rows import ListedTask, NamedTask, OutcomeRow, TaskRow
from tessera.storage.port import Transaction


class Lineages:
    """A cache of task lineages. The lineage of a task that was never requeued is empty."""

    def __init__(self, tx: Transaction, serials: Iterable[int] = ()) -> None:
        self._tx = tx
        self._members: dict[int, list[Member]] = {}
        self.load(serials)

    def load(self, serials: Iterable[int]) -> None:
        """Add the lineages of more tasks, with one query."""
        wanted = sorted(set(serials) - self._members.keys())
        rows: list[Member] = self._tx.all("lineages_of", serials=json_text(wanted)) if wanted else []
        by_origin: dict[int, list[Member]] = {}
        for row in rows:
            by_origin.setdefault(row.origin, []).append(row)
        self._members |= {serial: [] for serial in wanted}
        self._members |= {row.serial: by_origin[row.origin] for row in rows}

    def members(self, serial: int) -> Sequence[Member]:
        """Return the tasks of this task's lineage, oldest first."""
        return self._members.get(serial, ())

    def serials(self, serial: int) -> list[int]:
        """Return the serials of this task's lineage, which always include its own."""
        return [member.serial for member in self.members(serial)] or [serial]

    def origin(self, serial: int) -> int:
        """Return the serial of the first task, which identifies the lineage."""
        members = self.members(serial)
        return members[0].serial if members else serial

    def current(self, serial: int) -> int:
        """Return the serial of the lineage's unfinished task, or of its newest task if all have ended.

        A successful task takes precedence over later tasks that were cancelled.
        """
        members = self.members(serial)
        if not members:
            return serial
        uncancelled = [member for member in reversed(members) if member.state != CANCELLED]
        newest = uncancelled[0] if uncancelled and uncancelled[0].state == DONE else members[-1]
        return next((member for member in uncancelled if member.state not in ENDED), newest).serial

    def successor(self, serial: int) -> Member | None:
        """Return the newest successor that is not cancelled, or None if the failure is unresolved."""
        later = (member for member in reversed(self.members(serial)) if member.serial > serial)
        return next((member for member in later if member.state != CANCELLED), None)

    def with_dependencies(self, task: TaskRow) -> int:
        """Return the serial of the task whose dependencies apply to this one, normally its own.

        Earlier releases created successors without dependencies, so those use a predecessor's.
        """
        if task.dependencies:
            return task.serial
        earlier = (member for member in reversed(self.members(task.serial)) if member.serial < task.serial)
        return next((member.serial for member in earlier if member.dependencies), task.serial)


L = TypeVar("L", ListedTask, OutcomeRow)


def in_place(tx: Transaction, rows: list[L], *, children: bool) -> list[L]:
    """Sort children or dependencies, given oldest first, so that successors keep the original positions.

    Handlers match these lists to their inputs by index. A replaced child keeps its parent, so it is dropped
    here. A replaced dependency is already unlinked.
    """
    if all(row.requeued_from is None for row in rows):
        return rows
    lineages = Lineages(tx, (row.serial for row in rows if row.requeued_from is not None))
    if children:
        rows = list({lineages.origin(row.serial): row for row in rows}.values())
    return sorted(rows, key=lambda row: lineages.origin(row.serial))


def successors(tx: Transaction, rows: Iterable[TaskRow | NamedTask]) -> dict[int, str]:
    """Return the successor's id for each requeued dead or cancelled task, by the original serial."""
    failed = [row.serial for row in rows if row.state in FAILED]
    lineages = Lineages(tx, failed)
    return {serial: later.task_id for serial in failed if (later := lineages.successor(serial))}


def current(tx: Transaction, task: TaskRow) -> TaskRow:
    """Return the current task of a task's lineage: the task itself unless it was requeued."""
    if task.state not in ENDED:
        return task
    serial = Lineages(tx, [task.serial]).current(task.serial)
    return task if serial == task.serial else tx.one("task_numbered", serial=serial)


def history(tx: Transaction, task: TaskRow) -> list[int]:
    """Return the serials of a task and of the earlier tasks of its lineage."""
    if task.requeued_from is None:
        return [task.serial]
    return [serial for serial in Lineages(tx, [task.serial]).serials(task.serial) if serial <= task.serial]
