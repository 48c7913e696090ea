"""Base classes for the engines' implementations of `Transaction`.

A write transaction defers some work, which `Pending` holds: new events and updated task counts are written
just before the commit, and callbacks run after it.

*Overdue* work is expired leases and due retries. `port.Transaction` documents the methods.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any, NoReturn

from tessera.core.loggers import logger
from tessera.core.names import EVENT_NUMBER, EVENT_TYPES
from tessera.core.states import READY, STATES
from tessera.storage.port import CommitSummary

log = logger("tessera.storage")
EVENT_FIELDS = ("at", "type", "queue", "task_id", "worker", "fencing_token", "key_id", "data")


class Pending:
    """What a transaction defers until its commit: events, changes to task counts, and callbacks."""

    __slots__ = ("_due", "after", "counts", "events", "ready")

    def __init__(self) -> None:
        # queue -> change per state
        self.counts: dict[int, list[int]] = defaultdict(lambda: [0] * len(STATES))
        self.events: list[tuple[Any, ...]] = []  # in the order of EVENT_FIELDS
        self.ready: set[int] = set()  # queues that gained a claimable task
        self.after: list[Callable[[], None]] = []  # callbacks to run after the commit
        self._due: list[Callable[[], None]] = []  # callbacks of transactions that have committed

    def clear(self) -> None:
        """Discard the current transaction's unwritten events, task count changes and callbacks."""
        self.counts.clear()
        self.events.clear()
        self.ready.clear()
        self.after.clear()

    def committed(self) -> None:
        """Reset for the next transaction after a commit, saving the callbacks for `take_callbacks`."""
        self._due += self.after
        self.clear()

    def take_callbacks(self) -> list[Callable[[], None]]:
        """Remove and return the callbacks of committed transactions.

        A callback may run an operation that adds more callbacks. Those go into a new list, not the returned
        one.
        """
        due, self._due = self._due, []
        return due

    def run_callbacks(self) -> None:
        """Run the callbacks of committed transactions. Log a failure, which must not cause a retry."""
        for call in self.take_callbacks():
            try:
                call()
            except Exception:
                log.exception("an after-commit callback failed")

    def summary(self, name_of: Callable[[int], str], *, foreign: bool = False) -> CommitSummary:
        """Summarize the transaction's changes. `name_of` maps a queue number to its name."""
        return CommitSummary(
            ready=frozenset(name_of(queue) for queue in self.ready),
            events=[(EVENT_TYPES[event[1]], event[3]) for event in self.events],  # its type and task id
            foreign=foreign,
        )


class PendingTransaction(ABC):
    """A base class for transactions. It buffers events, task counts and callbacks until the commit."""

    __slots__ = ("_after", "_counts", "_events", "_ready", "overdue_processed", "passed_over", "wrote")

    overdue_processed: int
    wrote: bool
    writable = True

    def __init__(self, pending: Pending) -> None:
        self._counts = pending.counts
        self._events = pending.events
        self._ready = pending.ready
        self._after = pending.after
        self.passed_over: set[int] = set()  # queues whose overdue work this operation skips

    @property
    @abstractmethod
    def now(self) -> int:
        """The time that this transaction treats as now, in microseconds since the Unix epoch."""

    def expect_none(self, name: str, /, **params: object) -> None:  # noqa: B027
        """Do nothing: without deferred locks, all that a transaction has read is still true."""

    def count(self, queue: int, old_state: int | None, new_state: int | None, tasks: int = 1) -> None:
        counts = self._counts[queue]
        if old_state is not None:
            counts[old_state] -= tasks
        if new_state is not None:
            counts[new_state] += tasks
        if new_state == READY:
            self._ready.add(queue)

    def event(
        self,
        type_name: str,
        queue: int | None = None,
        task_id: str | None = None,
        worker: str | None = None,
        fencing_token: int | None = None,
        key_id: str | None = None,
        data: str | None = None,
    ) -> None:
        self._events.append(
            (self.now, EVENT_NUMBER[type_name], queue, task_id, worker, fencing_token, key_id, data)
        )

    def ready(self, queue: int) -> None:
        self._ready.add(queue)

    def skip_overdue(self, queue: int) -> None:
        self.passed_over.add(queue)

    def after_commit(self, callback: Callable[[], None]) -> None:
        self._after.append(callback)


class RemoteTransaction(PendingTransaction):
    """The base class for transactions on a remote database (PostgreSQL or Cloudflare D1)."""

    __slots__ = ()

    @abstractmethod
    def save_all(self, name: str, rows: Sequence[Any]) -> None:
        """Buffer a write statement for each of `rows`."""

    def save(self, name: str, row: Any) -> None:
        self.save_all(name, [row])

    def alarm(self, queue: int, at: int) -> None:
        """Do nothing. Remote engines cannot cache deadlines, because other machines may change them.

        On SQLite, this method records that `queue` has a deadline, such as a lease expiry, at time `at`.
        """

    nothing_due_before = alarm

    def quiet(self, queue: int) -> bool:
        """Return True if `skip_overdue()` was called for `queue` during this operation.

        The operation then skips its usual check of the queue for expired leases and due retries.
        """
        return queue in self.passed_over


class ReadOnly(ABC):
    """The base class for the transactions of read-only operations. Every write raises `AssertionError`."""

    __slots__ = ()
    writable = True
    overdue_processed = 0

    @abstractmethod
    def all(self, name: str, /, **params: object) -> list[Any]:
        """Run the query named `name` and return all its rows."""

    def one(self, name: str, /, **params: object) -> Any:
        rows = self.all(name, **params)
        return rows[0] if rows else None

    def _reject(self, *_: object, **__: object) -> NoReturn:
        raise AssertionError("a read-only operation must not write")

    write = save = save_all = save_any = count = event = ready = after_commit = follow_up = _reject
    alarm = quiet = skip_overdue = nothing_due_before = _reject
