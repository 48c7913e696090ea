"""The `Transaction` implementations for Cloudflare D1: one that buffers writes, and a snapshot for queries.

D1 cannot keep a transaction open, so an operation's reads and writes are logged, for `writer` to check and
send as one batch. *Overdue* work is expired leases and due retries. A *serial* is a task's row number.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from tessera.core.errors import Unavailable
from tessera.storage.catalogue import row_binder
from tessera.storage.d1 import guards
from tessera.storage.d1.database import CONFLICT_PAUSE_SECONDS_MAX, Database
from tessera.storage.d1.reads import Reads
from tessera.storage.d1.worker import TooLarge
from tessera.storage.hints import Read
from tessera.storage.port import Verb
from tessera.storage.transactions import Pending, ReadOnly, RemoteTransaction

# Statements that operations run once per task. A sequence of statements from one group is merged into one
# multi-row write for each, because their order does not matter.
_DEPENDENCIES: Final = frozenset({"mark_dependencies", "insert_dependencies"})
_MERGED: Final = (_DEPENDENCIES, frozenset({"save_task", "open_groups", "index_label"}))
# Reads of overdue work. If one returns fewer rows than requested, the next transaction handles the rest.
_OVERDUE: Final = frozenset({"expired_in_queue", "lapsed_in_queue", "due_in_queue", "schedules_due"})
_RETRIES_MIN: Final = 7  # after concurrent writes, however long each attempt takes


class Write(NamedTuple):
    """A buffered write statement, with the parameter values of each row."""

    name: str
    rows: list[tuple[object, ...]]
    may_be_noop: bool = False  # a row is allowed to change nothing

    @property
    def changes_all(self) -> bool:
        """True if this write must change a database row for each set of parameter values.

        If it changes fewer rows, the commit fails as a write conflict and is retried.
        """
        return self.name not in _DEPENDENCIES and not self.may_be_noop


class OperationLog:
    """The reads and buffered writes of one operation."""

    def __init__(self) -> None:
        self.reads: dict[Read, None] = {}  # an ordered set
        self.writes: list[Write] = []
        self._merging: dict[str, Write] = {}  # the last writes, while they are from one group of `_MERGED`
        self._saved: set[int] = set()  # the serials of the tasks that those writes save

    def write(self, name: str, rows: list[tuple[object, ...]], serials: Sequence[int] = ()) -> None:
        """Buffer a write, merging it with earlier writes into one SQL statement where possible.

        `serials` identifies the tasks that the write updates. Writes to the same task are not merged, because
        one statement can update a row only once.
        """
        group = next((names for names in _MERGED if name in names), frozenset())
        # Stop merging at a statement of another group, or at a second write to the same task.
        if not (self._merging.keys() <= group and self._saved.isdisjoint(serials)):
            self._merging = {}
            self._saved = set()
        self._saved.update(serials)
        if name in self._merging:
            self._merging[name].rows.extend(rows)
            return
        self.writes.append(Write(name, rows))
        if group:
            self._merging[name] = self.writes[-1]

    def write_any(self, name: str, rows: list[tuple[object, ...]]) -> None:
        """Buffer a write that is allowed to affect zero rows."""
        self._merging = {}
        self._saved = set()
        self.writes.append(Write(name, rows, may_be_noop=True))


class D1Transaction(RemoteTransaction):
    """The `Transaction` of one operation on D1. It records the operation's reads and buffers its writes."""

    __slots__ = ("_overdue_max", "_reads", "log")

    def __init__(
        self, reads: Reads, pending: Pending, overdue_processed: int, overdue_max: int | None
    ) -> None:
        super().__init__(pending)
        self._overdue_max = overdue_max
        self._reads = reads
        self.log = OperationLog()
        self.overdue_processed = overdue_processed
        self.wrote = False

    @property
    def now(self) -> int:
        """The time that this transaction treats as now, in microseconds since the Unix epoch."""
        return self._reads.now

    def one(self, name: str, /, **params: object) -> Any:
        rows = self.all(name, **params)
        return rows[0] if rows else None

    def all(self, name: str, /, **params: object) -> list[Any]:
        assert not self.wrote, f"read {name} after the first write"
        if self._overdue_max is not None and name in _OVERDUE and isinstance(limit := params["limit"], int):
            params["limit"] = min(limit, self._overdue_max)
        read = self._reads.read(name, params)
        self.log.reads[read] = None
        return self._reads.rows(read)

    def write(self, name: str, /, **params: object) -> None:
        self.wrote = True
        self.log.write(name, [self._reads.read(name, params).values])

    def save_all(self, name: str, rows: Sequence[Any]) -> None:
        self.wrote = True
        values = row_binder(self._reads.params(name))
        serials = [row.serial for row in rows] if name == "save_task" else []
        self.log.write(name, [values(row) for row in rows], serials)

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        self.wrote = True
        values = row_binder(self._reads.params(name))
        self.log.write_any(name, [values(row) for row in rows])

    def follow_up(self, step: Callable[[], Any], *, exclusive: bool) -> None:
        """Return None without calling `step`: D1 cannot run a second operation in this transaction.

        `step` would need to read the first operation's writes, but those are not sent to D1 until the commit.
        """


class D1Snapshot(ReadOnly):
    """A read-only operation's view of the store."""

    __slots__ = ("_reads",)

    def __init__(self, reads: Reads) -> None:
        self._reads = reads

    @property
    def now(self) -> int:
        """The time that this snapshot treats as now, in microseconds since the Unix epoch."""
        return self._reads.now

    def all(self, name: str, /, **params: object) -> list[Any]:
        return self._reads.rows(self._reads.read(name, params))


def run_query(database: Database, query: Verb, *args: Any) -> Any:
    """Run a read-only operation on a consistent snapshot.

    D1 keeps no snapshot between round trips, so the operation is retried if a write commits in between. The
    retry fetches all the rows needed so far in a single round trip, which makes them consistent.
    """
    earlier: Reads | None = None
    backoff = database.backoff()
    while earlier is None or backoff.wait(CONFLICT_PAUSE_SECONDS_MAX, retries_min=_RETRIES_MIN):
        reads = Reads(database, args)
        guessed = database.hints.reads_of(database, query, [args])
        if earlier is None:
            reads.prefetch(guessed)
        else:
            reads.repeat(earlier, guessed)
        result = None
        error = None
        try:
            result = query(D1Snapshot(reads), database.runtime, *args)
        except TooLarge as too_large:
            raise guards.request_too_large(too_large) from too_large
        except Exception as raised:  # reported only if the rows were consistent
            error = raised
        reads.raise_failure()
        # The first retry usually takes one round trip, which is no more than a comparison.
        if reads.is_consistent or (earlier is not None and reads.are_current(reads.used_reads)):
            if error is not None:
                raise error
            return result
        earlier = reads
    raise Unavailable("concurrent writes kept changing the data being read; try again", definite=True)


def run_large_query(database: Database, query: Verb, *args: Any) -> Any:
    """Run a large query without caching its rows.

    Call this inside `database.lock_store()`. Otherwise concurrent writes could make the result inconsistent.
    """
    reads = Reads(database, keep=False)
    return query(D1Snapshot(reads), database.runtime, *args)
