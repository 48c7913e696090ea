"""Collects what one import transaction will write, and the entries that it skips.

Importers read the store and add to a `Plan`. Nothing is written until every entry has been checked.

An entry is one line of an export file. Skipped entries are reported in `passed_over`, and `conflicts` holds
the ids that the export and the store use for different things.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict

from tessera.access.grants import Caller, require_queue_access, sees_queue
from tessera.core.errors import NotFound
from tessera.core.timestamps import instant_us
from tessera.monitoring.statistics.rows import UncountedChange
from tessera.queue.rows import QueueRow
from tessera.queue.state import label_index, removed_tasks, tasks
from tessera.retention.sweeps import START
from tessera.storage.port import Transaction
from tessera.storage.tables.declarations import TABLES

HELD: Final = 2  # added to a queue's `paused` until the import into it has finished


class LeftOut(Exception):
    """Raised when an entry cannot be imported. The exception's message gives the reason."""


class Conflict(LeftOut):
    """Raised when the export and the store use the same id for different things.

    The exported item is skipped, and so is later data that refers to its id.
    """


@dataclass(slots=True)
class Relatives:
    """The changes that an import will make to one task's links to other tasks.

    The integer fields are increments: `children=2` means two more children. `predecessor_id` is the dead or
    cancelled task that this task retries.
    """

    task_id: str
    parent_id: str | None = None
    predecessor_id: str | None = None
    children: int = 0
    pending_children: int = 0
    dependencies: int = 0
    pending_deps: int = 0
    dependents: int = 0


class Plan:
    """The writes that one import transaction will make, and its report of skipped entries and conflicts."""

    def __init__(self, tx: Transaction, caller: Caller, conflicts: list[str]) -> None:
        self.tx = tx
        self.caller = caller
        self.conflicts = set(conflicts)
        self.passed_over: dict[str, str] = {}
        self._queues = {queue.name: queue for queue in tasks.visible_queues(tx, caller, with_removed=True)}
        # The rows to write, by the name of their SQL statement, in the order of writing.
        self._rows: dict[str, list[Any]] = {name: [] for table in TABLES for name in table.imported_by}
        self._relatives: dict[str, Relatives] = {}
        self._incomplete: dict[str, int] = {}
        self._removed: Counter[tuple[str, str]] = Counter()
        self._steps: list[Callable[[], object]] = []

    @property
    def defers_links(self) -> bool:
        """True if some imported task must be linked to a dependency or child that is not imported yet."""
        return bool(self._rows["defer_link"])

    def queue(self, name: str) -> QueueRow:
        """Return the named queue.

        Raise an error if the queue does not exist or the caller may not import into it.
        """
        queue = self._queues.get(name)
        if queue is None:
            raise NotFound(f"queue {name} does not exist: define it first")
        require_queue_access(self.caller, name)
        if queue.workspace_id is not None:
            raise LeftOut(
                f"cannot import into queue {name}, because it is a tenant's private queue in this store: "
                "use a store that has no such queue"
            )
        return queue

    def covered(self, names: list[str] | None) -> list[QueueRow]:
        """Return the existing queues among `names` that the caller's API key may access.

        If `names` is None, all queues are considered.
        """
        existing = sorted(self._queues if names is None else self._queues.keys() & names)
        return [self._queues[name] for name in existing if sees_queue(self.caller, name)]

    def add(self, statement: str, source: Struct | None = None, /, **values: object) -> None:
        """Add one row to the plan, to be written later by the SQL statement named `statement`.

        The fields of `source` and the keyword arguments become the statement's parameters. Keyword arguments
        take precedence. A table must declare the statement in `imported_by`.
        """
        fields = {} if source is None else asdict(source)
        self._rows[statement].append(SimpleNamespace(**fields | values))

    def count(self, change: UncountedChange) -> None:
        """Add `change`, such as an imported task's success or cost, to a queue's statistics.

        The write happens with the rest of the import batch. The timestamp `change.at` is capped at the
        current time.
        """
        self.add("add_statistics_change", change, at=max(0, min(change.at, self.tx.now)))

    def then(self, step: Callable[[], object]) -> None:
        """Register a function to call once this import transaction has written its rows."""
        self._steps.append(step)

    def record(self, event: str, queue: int | None = None, /, **data: object) -> None:
        """Add an event, which is recorded after all rows have been written."""
        self.then(lambda: self.caller.record(self.tx, event, queue, **data))

    def relatives(self, task_id: str) -> Relatives:
        """Return the mutable object that collects this import's changes to the links of `task_id`."""
        return self._relatives.setdefault(task_id, Relatives(task_id))

    def link(self, task_id: str, other_id: str, is_child: int) -> None:
        """Add a link to the import batch that makes the task `task_id` wait for `other_id`.

        `is_child` is 0 if `other_id` is a dependency, and 1 if it is a child that `task_id` inherited through
        a requeue. Ordinary children are linked by their `parent_id` instead.
        """
        self.add("import_link", task_id=task_id, other_id=other_id, is_child=is_child)
        relatives = self.relatives(task_id)
        if is_child:
            relatives.children += 1
        else:
            relatives.dependencies += 1
        self.relatives(other_id).dependents += 1

    def wait(self, task_id: str, is_child: int, number: int = 1) -> None:
        """Add `number` to the task's count of unfinished children or unfinished dependencies.

        Pass `is_child=1` for children, or 0 for dependencies.
        """
        relatives = self.relatives(task_id)
        if is_child:
            relatives.pending_children += number
        else:
            relatives.pending_deps += number

    def lose_link(self, task_id: str, other_id: str, reason: str) -> None:
        """Report that the task `task_id` was imported without its link to the task `other_id`."""
        self.passed_over[f"{task_id} -> {other_id}"] = reason

    def mark_incomplete(self, task_id: str, queue: int) -> None:
        """Mark a task as impossible to requeue, because one of its children or dependencies is missing."""
        self._incomplete[task_id] = queue

    def count_removed(self, what: str, name: str, versions: int) -> None:
        """Record that an imported record or object lacks its oldest versions, because they were deleted.

        This keeps `tessera verify` from reporting those versions as missing.
        """
        if versions:
            self._removed[what, name] += versions

    def write(self) -> None:
        """Write the plan's rows, in one batch per SQL statement, then run its registered callbacks."""
        self._rows["import_relatives"] = list(self._relatives.values())
        for (what, name), number in self._removed.items():
            self.add(
                "put_retention_progress",
                what=what,
                name=name,
                place=START,
                look_at=0,
                begun_at=0,
                removed=number,
            )
        for statement, rows in self._rows.items():
            if rows:
                self.tx.save_all(statement, rows)
        label_index.save(self.tx, self._rows["import_task"])
        if self._incomplete:
            rows = [
                SimpleNamespace(task_id=task_id, queue=queue) for task_id, queue in self._incomplete.items()
            ]
            self.tx.save_any("import_missing_inputs", rows)
        for step in self._steps:
            step()


def instant(text: str, field: str) -> int:
    """Parse an RFC 3339 time into microseconds since 1970.

    If `text` is invalid, raises `LeftOut`, which makes the import skip the current entry.
    """
    try:
        return instant_us(text)
    except (ValueError, TypeError, OverflowError) as error:
        raise LeftOut(f"{field}: not an RFC 3339 time") from error


def instant_or_none(text: str | None, field: str) -> int | None:
    """Parse an optional RFC 3339 time into microseconds since 1970."""
    return None if text is None else instant(text, field)


def day(text: str, field: str) -> int:
    """Parse a date into days since 1970.

    If `text` is invalid, raises `LeftOut`, which makes the import skip the current entry.
    """
    try:
        return removed_tasks.day_number(text)
    except ValueError as error:
        raise LeftOut(f"{field}: not a date") from error
