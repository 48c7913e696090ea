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
from tessera.storage.jobs import Job, run_grouped
from tessera.storage.pending import Pending, RemoteTransaction
from tessera.storage.port import Overdue
from tessera.storage.postgres import leased_tasks
from tessera.storage.postgres.batching import Batching
from tessera.storage.postgres.rows import Opening
from tessera.storage.postgres.statements import PendingResult


class NeedsDatabase(Exception):
    """The operation cannot run on cached rows alone. Nothing has been sent."""


class OptimisticTransaction(RemoteTransaction):
    """A transaction that collects its assumptions and writes without contacting the server.

    Attributes:
        now: A lower bound of the transaction's timestamp, which the server chooses.
        deadline: When the first lease or API key that was read expires.
        tasks: The tasks that must be unchanged, by serial.
        writes: Functions that queue the writes.
    """

    __slots__ = ("_hints", "_writer", "deadline", "now", "tasks", "writes")

    now: int

    def __init__(self, writer: Batching, pending: Pending) -> None:
        super().__init__(pending)
        self._writer, self._hints = writer, writer.database.hints
        self.now, self.deadline = writer.database.clock.last, NEVER_US
        self.tasks: dict[int, Any] = {}
        self.writes: list[Callable[[], None]] = []

    def run(self, jobs: list[Job]) -> bool:
        """Run the jobs. Return False if one needs the database, as every rejection does."""
        runtime = self._writer.database.runtime
        try:
            run_grouped(jobs, lambda _, verb, args: verb(self, runtime, *args))
        except (NeedsDatabase, Overdue, TesseraError):
            return False
        return bool(self.writes) and not any(isinstance(job.outcome, Exception) for job in jobs)

    def enqueue(self, assumed: Opening) -> PendingResult:
        """Queue the checks and the writes. The result is the timestamp that the server chooses."""
        writer = self._writer
        if self.tasks:
            check = writer.prepared("check_leases")
            writer.enqueue_rows(check, list(map(check.values_of, self.tasks.values())))
        opening = writer.enqueue_named(
            "check_opening",
            scripted=writer.database.clock.scripted(),
            not_before=writer.database.clock.last,
            deadline=self.deadline,
            unseen=assumed.unseen,
        )
        for write in self.writes:
            write()
        return opening

    def one(self, name: str, /, **params: object) -> Any:
        if (row := self._writer.recall(name, **params)) is None:
            raise NeedsDatabase
        if name == leased_tasks.QUERY:
            self.tasks[row.serial] = row
        self.deadline = min(self.deadline, getattr(row, "expires_at", None) or NEVER_US)
        return row

    def all(self, name: str, /, **params: object) -> list[Any]:
        if name not in self._hints.assumed_empty:
            raise NeedsDatabase
        return []

    def write(self, name: str, /, **params: object) -> None:
        raise NeedsDatabase

    def save(self, name: str, row: Any) -> None:
        self.save_all(name, [row])

    def save_all(self, name: str, rows: Sequence[Any], *, must_change: bool = True) -> None:
        if name not in self._hints.optimistic_writes:
            raise NeedsDatabase
        self.writes.append(partial(self._writer.save_all, name, rows, must_change=must_change))

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        self.save_all(name, rows, must_change=False)
