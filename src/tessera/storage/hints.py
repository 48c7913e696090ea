"""Hints that tell the PostgreSQL and D1 engines what to lock and prefetch.

On these databases every query costs a round trip, so the engine locks and reads as much as it can before an
operation runs. Only the package that implements an operation knows which rows it needs. That package declares
them in a `Hints` constant named `POSTGRES` or `D1`, in its `locking.py` or `prefetch.py`. The SQLite engine
uses no hints.

A *job* is an operation that waits to run. Its `args` are normally `(caller, request)`, and such a pair is a
*call*. A *serial* is a task's row number. An *optimistic* request runs on rows that this process has cached,
and the server aborts its transaction if they are out of date.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import IntEnum, auto
from functools import cache
from importlib import import_module
from typing import Any, NamedTuple, Protocol

from msgspec import Struct
from msgspec.structs import astuple

from tessera.core.rows import Row
from tessera.storage.catalogue import FEATURES, PACKAGE
from tessera.storage.jobs import Job, grouped, name_of
from tessera.storage.port import Verb


class Read(NamedTuple):
    """A query to run: the name of an SQL statement, and its parameter values in order."""

    name: str
    values: tuple[object, ...]


class ColumnOf(NamedTuple):
    """A query parameter whose value comes from the result of an earlier query (D1 only).

    The value is `column` in the first row of the query `read`. This lets both queries share one round trip.
    """

    read: Read
    column: str
    as_list: bool = False  # wrap the value in a JSON array


class Planner(Protocol):
    """Helpers for listing the queries to prefetch before an operation runs.

    They never contact the database.
    """

    def read(self, name: str, /, **params: object) -> Read:
        """Describe the query `name` with these `params` as a `Read`, without running it."""

    def recall(self, name: str, /, **params: object) -> Any:
        """Look up the result of query `name` in the engine's local cache. Return the row, or None."""


class Kind(IntEnum):
    """The kinds of lock, in order. A transaction waits only for a later kind than any that it holds.

    `storage/postgres/locks/statements.sql` describes the keys of each kind.

    Why: docs/decisions/postgres.md#locks-have-one-order
    """

    QUEUE_SETTINGS = auto()
    REQUEUES = auto()
    CLAIM_KEYS = auto()
    SHARED_RULES = auto()
    SHARED_LIMITS = auto()
    TASKS = auto()
    ROWS = auto()  # an entry of a `locks_postgres.sql`; the key is its name, followed by its parameters
    BUDGET_FLAGS = auto()
    BUDGET_NAMES = auto()
    PERMITS = auto()  # places under a limit. Their many waiters must not hold the shared rows below.
    BUDGETS = auto()
    QUEUE_USAGE = auto()
    GROUPS = auto()
    RESOURCE_USAGE = auto()


class Lock(NamedTuple):
    """A lock on one resource."""

    kind: Kind
    key: tuple[Any, ...] = ()


class Locks(Struct):
    """The locks that a transaction takes before its operations run."""

    tasks: set[str] = set()
    ending: set[str] = set()  # the `tasks` that may finish, and so unblock other tasks
    families: set[str] = set()  # tasks to lock together with their descendants
    ancestors: bool = False  # lock the `tasks` together with their ancestors
    others: set[Lock] = set()


Calls = Sequence[tuple[Any, Any]]  # the (caller, request) pairs of one operation
LocksOf = Callable[[Any], Iterable[Lock]]  # receives a request, or a statement's parameters as attributes


class Hints(Struct, frozen=True):
    """Rules for which rows to lock and prefetch for an operation, on PostgreSQL or Cloudflare D1.

    Subpackages such as `tessera.queue` each declare the rules for their own operations. A wrong
    prefetch wastes a read but never changes a result.
    """

    # Functions that predict an operation's reads from its name and calls.
    prefetch: tuple[Callable[[Planner, str, Calls], Iterable[Read]], ...] = ()
    # By row type, a function that derives the results of other reads from such rows.
    implied_reads: Mapping[type[Row], Callable[[list[Any]], Iterable[tuple[Read, list[Any]]]]] = {}
    # By operation name, the name of the engine's job queue that runs it (see each `engine.py`). Operations in
    # different queues never share a transaction. Default: "other".
    pools: Mapping[str, str] = {}

    # PostgreSQL: by row type, the reads that usually follow such rows. They are sent with the next query.
    next_reads: Mapping[type[Row], Callable[[list[Any]], Iterable[Read]]] = {}
    # PostgreSQL: functions that add the locks for an operation's name and request.
    locks: tuple[Callable[[Locks, Planner, str, Any], None], ...] = ()
    # PostgreSQL: by operation name, the locks that a request needs even if it runs on cached rows.
    request_locks: Mapping[str, LocksOf] = {}
    # PostgreSQL: the kinds of `request_locks` that are taken only just before the first write, so they do not
    # protect the reads. The operation rechecks what it read with `Transaction.expect_none`. A retry after a
    # conflict takes these locks before it reads.
    deferred_locks: frozenset[Kind] = frozenset()
    # PostgreSQL: by query, the locks that an operation must hold before its first read. If one is missing,
    # the engine takes it and reruns the operation.
    operation_locks: Mapping[str, LocksOf] = {}
    # PostgreSQL: by statement, the locks that must precede it, including those on shared rows that it writes.
    statement_locks: Mapping[str, LocksOf] = {}
    # PostgreSQL: some writes fail if another transaction has locked one of their tasks. By such a write, the
    # query that lists the serials of those tasks at the time `now`. A retry locks them before it writes.
    tasks_of_writes: Mapping[str, str] = {}
    # PostgreSQL: for each statement that locks only free rows, the latest `Kind` of lock that it takes.
    takes_free_locks: Mapping[str, Kind] = {}
    # PostgreSQL: by operation name, a function that returns the number of entries in a request.
    sizes: Mapping[str, Callable[[Any], int]] = {}
    # PostgreSQL: row types that may be used only while the task with their `serial` is locked.
    locked_rows: tuple[type[Row], ...] = ()
    # PostgreSQL: statements that lock the tasks they return and skip tasks locked by other transactions.
    skip_locked: frozenset[str] = frozenset()
    # PostgreSQL: statements that return a positive value if a claim skipped locked tasks.
    skip_checks: frozenset[str] = frozenset()
    # PostgreSQL: result types that mean "nothing found". The operation is retried if it skipped locked tasks.
    empty_results: tuple[type, ...] = ()
    # PostgreSQL: by operation name, a function that returns True if a request may run on cached rows. Such a
    # request must use the time only to stamp rows, and to check the `expires_at` of rows that it reads.
    optimistic: Mapping[str, Callable[[Any], bool]] = {}
    # PostgreSQL: the writes that an optimistic request may make. They stamp rows with the server's time.
    optimistic_writes: frozenset[str] = frozenset()
    # PostgreSQL: queries that an optimistic request may skip, because they are always empty or a unique
    # index rejects its insert.
    assumed_empty: frozenset[str] = frozenset()
    # PostgreSQL: queries that an optimistic request assumes to be empty, which the server checks.
    checked_empty: frozenset[str] = frozenset()
    # PostgreSQL: by operation name, a function `(run_part, request)` that splits an optimistic request, runs
    # each part and joins the results. Only the first part's leases and API key are checked on the server.
    in_parts: Mapping[str, Callable[[Callable[[Any], Any], Any], Any]] = {}
    # PostgreSQL: writes that themselves notify listeners of claimable tasks, and return a row if they do.
    notifying_writes: frozenset[str] = frozenset()
    # PostgreSQL: by name, the operations that the engine itself starts.
    engine_operations: Mapping[str, Verb] = {}

    # D1: by row type, the columns that suffice to detect a change. Default: all integer and text columns.
    version_columns: Mapping[type[Row], tuple[str, ...]] = {}
    # D1: statements whose results need not be unchanged at commit.
    may_change: frozenset[str] = frozenset()
    # D1: by statement, the statements that usually follow it with the same parameters.
    followed_by: Mapping[str, tuple[str, ...]] = {}
    # D1: by request type, a function that returns a request for less data, or None if there is none.
    shrink: Mapping[type, Callable[[Any], Any]] = {}
    # D1: by request type, a function that returns the request without its optional part, to retry after a
    # conflict.
    after_conflict: Mapping[type, Callable[[Any], Any]] = {}

    def is_optimistic(self, job: Job) -> bool:
        """Return True if the job may run on cached rows."""
        accepts = self.optimistic.get(name_of(job.verb))
        return accepts is not None and accepts(job.args[-1])  # the last argument is the request

    def locks_of_jobs(self, planner: Planner, jobs: list[Job]) -> Locks:
        """Return the locks that the requests in `jobs` are known to need."""
        locks = Locks(others=self.locks_of_requests(jobs))
        for job in jobs:
            if job.args:
                request = job.args[-1]
                for add_locks in self.locks:
                    add_locks(locks, planner, name_of(job.verb), request)
        return locks

    def locks_of_requests(self, jobs: list[Job]) -> set[Lock]:
        """Return the `request_locks` of `jobs`."""
        locks: set[Lock] = set()
        for job in jobs:
            if locks_of := self.request_locks.get(name_of(job.verb)):
                request = job.args[-1]
                locks.update(locks_of(request))
        return locks

    def locks_to_defer(self, jobs: list[Job]) -> set[Lock]:
        """Return the `request_locks` of `jobs` that need not precede their reads."""
        if any(job.has_conflicted for job in jobs):
            return set()
        return {lock for lock in self.locks_of_requests(jobs) if lock.kind in self.deferred_locks}

    def locks_of_rows(self, statement: str, rows: Iterable[Any]) -> set[Lock]:
        """Return the locks that must precede a statement that runs for each of `rows`."""
        locks_of = self.statement_locks.get(statement)
        return {lock for row in rows for lock in locks_of(row)} if locks_of else set()

    def reads_of(self, planner: Planner, operation: Verb, args: Iterable[tuple[Any, ...]]) -> Iterator[Read]:
        """Yield the reads that an operation is likely to make. `args` has one argument tuple per call."""
        # Only (caller, request) pairs are predicted. The engine's own operations take other arguments.
        if calls := [call for call in args if len(call) == 2]:
            for predict in self.prefetch:
                yield from predict(planner, name_of(operation), calls)

    def reads_of_jobs(self, planner: Planner, jobs: list[Job]) -> Iterator[Read]:
        """Yield the queries that the queued operations in `jobs` are likely to make, for prefetching."""
        for _, group in grouped(jobs):
            yield from self.reads_of(planner, group[0].verb, (job.args for job in group))


@cache
def load(engine: str) -> Hints:
    """Return the rules for which rows to lock and prefetch, merged from all of Tessera's subpackages.

    `engine` is "POSTGRES" or "D1".
    """
    merged = astuple(Hints())
    for feature in FEATURES:
        for module in ("locking", "prefetch"):
            if (PACKAGE / feature / f"{module}.py").exists():
                name = f"tessera.{feature.replace('/', '.')}.{module}"
                declared = getattr(import_module(name), engine, Hints())
                # Merge field by field: tuples are concatenated, and mappings and sets are united.
                pairs = zip(merged, astuple(declared), strict=True)
                merged = tuple(old + new if isinstance(old, tuple) else old | new for old, new in pairs)
    return Hints(*merged)
