"""The interfaces that every storage engine implements.

An operation is a function that reads and writes a store through a `Transaction`. Its type is `Verb`.
The library, CLI and service use `Engine` or `AsyncEngine`.

SQL is never passed in: `name` refers to a statement in a `statements.sql` file. *Overdue* work is expired
leases and due retries. An operation that finds any raises `Overdue`, so that the engine processes it first.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from msgspec import Struct

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.storage.metrics import EngineMetrics

if TYPE_CHECKING:
    import asyncio
    from concurrent.futures import Executor


class Transaction(Protocol):
    """One operation's view of the store, at a single timestamp.

    An operation must do all its reads before its first write. Once it has written, it must not raise an
    error.
    """

    overdue_processed: int  # the number of overdue items processed so far for this operation
    writable: bool  # False if the store is known to reject writes

    @property
    def now(self) -> int:
        """The operation's timestamp in microseconds since the Unix epoch.

        The clock is read after locking, and never goes backwards within a store.
        """

    def one(self, name: str, /, **params: object) -> Any:
        """Run the query named `name` and return its only row, or None."""

    def all(self, name: str, /, **params: object) -> list[Any]:
        """Run the query named `name` and return all its rows."""

    def write(self, name: str, /, **params: object) -> None:
        """Run the write statement named `name`, which must change at least one row.

        Changing zero rows is treated as a conflict with another transaction: the engine rolls back and
        retries the operation.
        """

    def save(self, name: str, row: Any) -> None:
        """Run a write statement with the attributes of `row` as its parameters."""

    def save_all(self, name: str, rows: Sequence[Any]) -> None:
        """Run a write statement once for each of `rows`.

        Each execution must change a database row. If one does not, the engine treats that as a conflict with
        another transaction, and retries the operation with fresh reads.
        """

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        """Run a write statement once for each of `rows`. An execution may affect zero database rows."""

    def expect_none(self, name: str, /, **params: object) -> None:
        """Rerun the operation if the query `name` finds a row after the writes so far.

        This confirms a decision that was made before a deferred lock (see `Hints.deferred_locks`).
        """

    def count(self, queue: int, old_state: int | None, new_state: int | None, tasks: int = 1) -> None:
        """Update the queue's task counts after tasks have moved from `old_state` to `new_state`.

        `tasks` is how many tasks moved. `old_state` is None for new tasks, and `new_state` is None for
        removed tasks. The counts are written just before the commit.
        """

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
        """Append an event to the event log. Events are written just before the commit."""

    def alarm(self, queue: int, at: int) -> None:
        """Record that the queue has timed work, such as a lease expiry, that becomes due at time `at`."""

    def quiet(self, queue: int) -> bool:
        """Return True if the caller can skip checking `queue` for expired leases and due retries.

        That is the case if nothing can be due yet, or if `skip_overdue()` was called for the queue.
        """

    def skip_overdue(self, queue: int) -> None:
        """Let this operation proceed without first handling the queue's expired leases and due retries.

        Use this if another transaction is about to handle them, or if their rows are corrupt.
        """

    def nothing_due_before(self, queue: int, at: int) -> None:
        """Record that `queue` has no lease expiry or other deadline before time `at`.

        The engine may skip checking the queue until then, unless an earlier deadline is added.
        """

    def ready(self, queue: int) -> None:
        """Wake the claims that are waiting on this queue, once the transaction commits.

        There is no need to call this after reporting a newly ready task through `count()`.
        """

    def follow_up(self, step: Callable[[], Any], *, exclusive: bool) -> Any:
        """Try to run a second operation, `step`, in this transaction. Return its result.

        Returns None, with nothing written by `step`, if the engine cannot run it.

        Args:
            step: The function to call. It can see the first operation's writes. It must do all its reads
                before its own writes, and must not raise.
            exclusive: True if `step` would take locks out of order, and so should run only as the store's
                only writer. Only SQLite can guarantee that.
        """

    def after_commit(self, callback: Callable[[], None]) -> None:
        """Register a callback to run after the commit. A rollback or retry discards it."""


Verb = Callable[..., Any]  # called as operation(tx, runtime, caller, request)
OverdueStep = Callable[[Transaction, Runtime], int]  # processes overdue work and returns the number of items


class OptionalWrite:
    """Wraps a write that only saves time later. It runs last."""

    low_priority = True

    def __init__(self, verb: Verb) -> None:
        self._verb = verb
        self.__name__ = verb.__name__

    def __call__(self, *args: Any) -> Any:
        return self._verb(*args)


class Answer(Protocol):
    """A future for an operation's result, such as `concurrent.futures.Future` or `asyncio.Future`."""

    def done(self) -> bool:
        """Return True if the operation has finished."""

    def result(self) -> Any:
        """Return the operation's result, or raise its error."""


class Engine(Protocol):
    """Runs operations on a store. A result is returned only once it would survive a power cut."""

    def submit(self, verb: Verb, *args: Any) -> Answer:
        """Run the function `verb(tx, runtime, *args)` in a transaction. Return a future for its result.

        Optional boolean attributes on the function affect scheduling:

        - `provisional`: return the result without waiting for the writes to reach the disk.
        - `low_priority`: run after the other queued operations.
        - `urgent`: allow running ahead of the other queued operations.
        """

    def read(self, query: Verb, *args: Any) -> Any:
        """Run a read-only operation concurrently with the writer and return its result."""

    def close(self) -> None:
        """Finish running operations and close the store."""


class LoopWrites(Protocol):
    """Runs write operations on a store from an async application's event loop.

    The application may block the loop at any time. An implementation must not depend on the loop to release
    database locks, or other writers would be blocked too.
    """

    def submit(self, verb: Verb, *args: Any) -> Awaitable[Any]:
        """Run `verb(tx, runtime, *args)` in a transaction."""

    def forget_changes(self) -> None:
        """Discard pending commit notifications, so that `changed()` waits for a new commit.

        Call this just before trying to claim a task, so that commits from before the claim do not cause a
        needless wake-up.
        """

    async def changed(self, queues: Collection[str]) -> None:
        """Wait until a commit by any process may have made a task ready in one of the queues.

        Spurious wake-ups are possible. Use a timeout too, because a delayed task becomes due without any
        commit.
        """

    def close(self) -> None:
        """Stop watching for commits. The engine stays open."""


@runtime_checkable
class FileLoopWrites(LoopWrites, Protocol):
    """`LoopWrites` for a local file, which a loop can also write without the help of a thread."""

    is_blocking: bool  # the loop is in `run_now`

    def run_now(self, verb: Verb, *args: Any) -> Awaitable[Any]:
        """Like `submit`, but block the loop while the disk syncs. The loop never waits for the write lock."""


@runtime_checkable
class NotifyingLoopWrites(LoopWrites, Protocol):
    """`LoopWrites` for a database that sends notices to all its clients. Any notice may be lost."""

    def on_call(self, permit: str, called: asyncio.Event) -> bool:
        """Set `called`, while it exists, whenever a step's turn comes. Return False if no notices arrive."""

    def subscribe(self, callback: Callable[[CommitSummary], None]) -> None:
        """Call `callback` on the loop with each notice about claimable tasks or idle workers."""

    def publish(self, idle: IdleWorker) -> asyncio.Future[None] | None:
        """Start to send a notice to all subscribers. Return None instead if no notices arrive."""


@runtime_checkable
class LoopCapable(Protocol):
    """A storage engine that async code can use too, through `on_loop`."""

    def on_loop(self, loop: asyncio.AbstractEventLoop, threads: Executor) -> LoopWrites:
        """Return an async interface for `loop` that shares this engine's connections.

        Calls that block, such as waiting for a lock or a disk sync, run in `threads`.
        """


@runtime_checkable
class HasInbox(Protocol):
    """A storage engine that takes tasks from applications' transactions."""

    @property
    def url(self) -> str:
        """The store's URL."""

    def inbox_address(self) -> object:
        """Read where the store is, for an application's connection."""


class IdleWorker(Struct, frozen=True):
    """A worker's notice that it has found nothing to claim, or that it no longer waits for a task."""

    group: str  # the same for all workers that can claim the same tasks
    name: str
    is_waiting: bool


class CommitSummary(Struct, frozen=True):
    """A summary of what a commit changed, used to wake waiting requests."""

    ready: frozenset[str] = frozenset()  # names of the queues that gained a claimable task
    events: Sequence[tuple[str, str | None]] = ()  # (type, task id) of each new event
    foreign: bool = False  # another process has written, so anything may have changed
    # Only on PostgreSQL:
    tasks: int = 0  # at least how many may have become claimable, or 0 if the sender did not count them
    called: str | None = None  # the permit of a step whose turn at a limit has come
    idle: IdleWorker | None = None

    @property
    def may_revoke_keys(self) -> bool:
        """True if an API key may have been revoked. Assumed whenever another process has written."""
        return self.foreign or "key_revoked" in dict(self.events)


class AsyncEngine(Protocol):
    """The asyncio interface for running operations on a store and being notified of commits."""

    meter: EngineMetrics

    def submit(self, verb: Verb, *args: Any) -> Awaitable[Any]:
        """Run `verb(tx, runtime, *args)` in a transaction."""

    def read(self, query: Verb, *args: Any) -> Awaitable[Any]:
        """Run a read-only operation concurrently with the writer."""

    def compute(self, work: Callable[[], Any]) -> Awaitable[Any]:
        """Run a function in a worker thread."""

    def watch(self, callback: Callable[[CommitSummary], None]) -> None:
        """Register a callback to run on the loop after each commit that changed something."""

    def commit_mark(self) -> object:
        """Return a marker for cheaply detecting commits by other processes.

        If the marker differs from the previous one, query the store for changes. None means that the engine
        has no marker, so the caller must always query. An engine that reports all commits through its `watch`
        callback may return a constant.
        """

    def close(self) -> None:
        """Finish running operations and close the store."""


class Overdue(Exception):
    """Raised when an operation cannot run until expired leases or due retries are processed.

    Construct it with one or more functions that do the processing. The engine calls them in order and then
    reruns the operation. Their changes are kept even if the operation fails.

    An operation may raise this only before its first write. A function may find nothing left to do. If the
    database transaction is aborted partway through, the remaining functions may never be called.
    """

    def __init__(self, settle: OverdueStep, *more: OverdueStep) -> None:
        super().__init__("overdue work must be processed first")
        self.settle = settle
        self.more = more


class StoreStarting(Unavailable):
    """The store cannot be opened yet, because its database or network is still starting."""


class LostRace(Exception):
    """A row changed after the operation read it. Nothing was written, and the operation can be retried."""
