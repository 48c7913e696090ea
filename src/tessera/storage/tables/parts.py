"""The terms in which `declarations.py` describes a table.

Why: docs/decisions/retention.md#each-table-declares-its-part
"""

from __future__ import annotations

from enum import Enum
from typing import Literal

from msgspec import Struct


class Erasure(Enum):
    """Whether a table holds text that an erasure must remove, or why it does not."""

    ERASED = "holds text of tasks, records or objects, and loses it with them"
    NO_TEXT = "holds only numbers, ids, hashes and the names of queues, kinds, workers and models"
    SETTINGS = "holds settings, or what agents report about themselves"
    SPENDING = "holds the spending of labels, which remains"
    UNFINISHED = "has rows only for unfinished tasks, which cannot be erased"
    LEFTOVERS = "has no text in the usual course of work, and `erase_tasks` clears it separately"
    EXEMPT = "belongs to feeds or workspaces, which cannot be erased"


class Counted(Struct, frozen=True):
    """The rows that match an SQL `condition`, or else all rows. Users see their number under `name`."""

    name: str
    condition: str | None = None


class Exported(Struct, frozen=True):
    """An export has the table's rows in `part`, which is a value of `ExportEntries.what`.

    Attributes:
        query: The statement that reads the rows of a page of tasks, given their `serials`.
    """

    part: str
    query: str | None = None


class Omitted(Struct, frozen=True):
    """An export lacks the table's rows, and reports that under `name`, which a table must count."""

    name: str


class Rebuilt(Struct, frozen=True):
    """An export lacks the table's rows, because the importing store derives them or has its own."""


class Inherited(Struct, frozen=True):
    """A retry gets the table's rows through `statement`.

    The statement's parameter `rows` is a JSON array of [retry's id, source's serial].

    Attributes:
        source: "previous" is the retried task, and "continued" is the same unless the retry starts from
            scratch. "history" is like "continued", but skips a retry that was cancelled before it started.
    """

    statement: str
    source: Literal["previous", "continued", "history"] = "continued"


class Table(Struct, frozen=True):
    """One table's part in the features that handle all of a store's data.

    Attributes:
        with_task: The columns that hold a task's serial. Retention and erasure delete a row with that task.
        with_queue: The rows that are deleted with the queue whose number is `:queue` and name is `:name`.
        periods: The retention periods that remove data, apart from the rows that go with a task.
        counted: The rows that an export counts, to show its progress or to report what it lacks.
        imported_by: The statements for which an import collects rows with `Plan.add`.
        retry: For a table with rows of tasks: how a retry inherits them, or a sentence on why it does not.
    """

    name: str
    erasure: Erasure
    export: Exported | Omitted | Rebuilt
    with_task: tuple[str, ...] = ()
    with_queue: Counted | None = None
    periods: tuple[str, ...] = ()
    counted: Counted | None = None
    imported_by: tuple[str, ...] = ()
    retry: Inherited | str | None = None
