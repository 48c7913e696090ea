"""Runs an operation on cached rows, so that its whole transaction fits in one round trip.

The operation is the ordinary one. What it assumed is sent along with its writes, and the server aborts the
transaction if an assumption is wrong. The writer then runs the operation again, with locks and real reads.

Why: docs/decisions/postgres.md#enqueues-and-steps-take-one-round-trip
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from tessera.core.errors import TesseraError
from tessera.core.limits import NEVER_US
from tessera.storage.hints import Kind, Lock
from tessera.storage.jobs import Job, name_of, run_grouped
from tessera.storage.port import Overdue
from tessera.storage.postgres import database
from tessera.storage.postgres.locks.held import LockBusy
from tessera.storage.postgres.pipeline import PendingResult
from tessera.storage.postgres.rows import Opening
from tessera.storage.postgres.transaction import Batching
from tessera.storage.transactions import Pending, RemoteTransaction


class NeedsDatabase(Exception):
    """The operation cannot run on cached rows alone."""


class OptimisticTransaction(RemoteTransaction):
    """A transaction that collects its assumptions and writes without waiting for the server.

    Attributes:
        now: A lower bound of the transaction's timestamp, which the server chooses.
        deadline: When the first lease or API key that was read expires.
        tasks: The tasks that must be unchanged, by serial.
        writes: Functions that queue the writes, and the checks of queries that must be empty.
        opening: The timestamp that the server chooses. None until the transaction has begun.
    """

    __slots__ = ("_assumed", "_hints", "_locks", "_writer", "deadline", "now", "opening", "tasks", "writes")

    now: int

    def __init__(self, writer: Batching, pending: Pending, assumed: Opening) -> None:
        super().__init__(pending)
        self._writer = writer
        self._hints = writer.database.hints
        self.now = writer.database.clock.last
        self.deadline = NEVER_US
        self.tasks: dict[int, Any] = {}
        self.writes: list[Callable[[], None]] = []
        self.opening: PendingResult | None = None
        self._assumed = assumed
        self._locks: set[Lock] = set()

    def run(self, jobs: list[Job]) -> bool:
        """Run the jobs and queue their writes.

        Return False if one needs the database, as every rejection does. The caller must then roll back.
        """
        runtime = self._writer.database.runtime
        first = jobs[0]
        self._locks = self._hints.locks_of_requests(jobs)
        try:
            if len(jobs) == 1 and (in_parts := self._hints.in_parts.get(name_of(first.verb))):
                first.outcome = in_parts(partial(self._run_part, first), first.args[-1])
            else:
                run_grouped(jobs, lambda _, verb, args: verb(self, runtime, *args))
                if any(isinstance(job.outcome, Exception) for job in jobs):
                    return False
                self._queue_writes()
            self._writer.take_wanted_locks()
        except (NeedsDatabase, LockBusy, Overdue, TesseraError):
            return False
        return self.opening is not None

    def _run_part(self, job: Job, part: object) -> Any:
        """Run the job on a part of its request, which the server writes while the next one is validated."""
        result = job.verb(self, self._writer.database.runtime, *job.args[:-1], part)
        self._queue_writes()
        return result

    def _queue_writes(self) -> None:
        for write in self.writes:
            self.opening = self.opening or self._begin()
            write()
        self.writes.clear()

    def _begin(self) -> PendingResult:
        """Queue the start of the transaction, and the checks of its assumptions."""
        writer = self._writer
        writer.enqueue_named("begin")
        writer.wanted = {lock for lock in self._locks if lock.kind < Kind.TASKS}
        writer.take_wanted_locks()
        if self.tasks:
            check = writer.prepared("check_leases")
            writer.enqueue_rows(check, list(map(check.values_of, self.tasks.values())))
            writer.locks.note(Kind.TASKS)
        writer.wanted = self._locks - writer.locks.requested
        return writer.enqueue_named(
            "check_opening",
            scripted=writer.database.clock.scripted(),
            not_before=writer.database.clock.last,
            deadline=self.deadline,
            unseen=self._assumed.unseen,
        )

    def one(self, name: str, /, **params: object) -> Any:
        row = self._writer.recall(name, **params)
        if row is None:
            raise NeedsDatabase
        if name == database.LEASED_TASK_QUERY:
            self.tasks[row.serial] = row
        self.deadline = min(self.deadline, getattr(row, "expires_at", None) or NEVER_US)
        return row

    def all(self, name: str, /, **params: object) -> list[Any]:
        if name in self._hints.checked_empty and name not in self._writer.doubts:
            self.writes.append(partial(self._check_empty, name, params))
        elif name not in self._hints.assumed_empty:
            raise NeedsDatabase
        return []

    def _check_empty(self, name: str, params: dict[str, object]) -> None:
        statement = self._writer.prepared(name)
        self._writer.enqueue(statement.checked_empty, statement.bind(params))
        self._writer.wrote = True  # only the commit of a write checks that the caches are current

    def write(self, name: str, /, **params: object) -> None:
        raise NeedsDatabase

    def save_all(self, name: str, rows: Sequence[Any], *, must_change: bool = True) -> None:
        if name not in self._hints.optimistic_writes:
            raise NeedsDatabase
        self._locks |= self._hints.locks_of_rows(name, rows)
        self.writes.append(partial(self._writer.save_all, name, rows, must_change=must_change))

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        self.save_all(name, rows, must_change=False)
