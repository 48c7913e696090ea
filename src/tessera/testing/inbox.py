"""Let a temporary store accept `connection=`, with any database.

With that option, an application enqueues in its own transaction, normally through the *inbox* table of a
PostgreSQL store. Here the rows stay in memory until that transaction commits. An `Exchange` is a generator
that yields requests for `run`; `yield from ()` makes one that has none.

A test's outermost transaction usually never commits. So a task that has not been rolled back also enters the
store when the test asks for it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.queue.inbox import delivery
from tessera.queue.inbox.entries import Entry, read_snapshot
from tessera.storage.app_connections import Exchange, Visibility, is_sqlalchemy
from tessera.storage.port import Engine, Transaction


@dataclass(eq=False)
class _Insertion:
    entries: Sequence[Entry]
    is_pending: Callable[[], bool] = lambda: False


class TemporaryInbox:
    """An `AppInbox` that keeps uncommitted tasks in memory."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._lock = threading.RLock()
        self._insertions: list[_Insertion] = []

    def run(self, connection: Any, request: _Insertion) -> None:
        """Tie an insertion to the transaction of a synchronous connection."""
        self._insertions.append(request)
        request.is_pending = _watch_transaction(connection, partial(self._deliver, request))

    async def run_async(self, connection: Any, request: _Insertion) -> None:
        """Tie an insertion to the transaction of an asynchronous connection."""
        if is_sqlalchemy(connection):
            unscoped = connection() if callable(connection) else connection
            await unscoped.run_sync(self.run, request)
        else:
            self.run(connection, request)

    def locate(self, opened: Callable[[], Any]) -> Exchange[Visibility]:
        """Report that every connection sees the whole store."""
        yield from ()
        return Visibility(may_read=True, is_current=True)

    def facts(self, wanted: Any) -> Exchange[str]:
        """Return the JSON of a `StoreSnapshot`."""
        yield from ()
        entries = (entry for insertion in self._pending() for entry in insertion.entries)
        payloads = (entry.payload for entry in entries if entry.task_id == wanted.task_id)
        snapshot = replace(self._engine.read(read_snapshot, wanted), undelivered=next(payloads, None))
        return msgspec.json.encode(snapshot).decode()

    def insert(self, entries: Sequence[Entry], queue: str) -> Exchange[None]:
        """Keep rows until their transaction commits, or the test asks for them."""
        yield _Insertion(entries)

    def before_request(self, request: bytes) -> None:
        """Deliver the pending tasks if a request's JSON names one."""
        if not self._insertions:
            return
        entries = (entry for insertion in self._pending() for entry in insertion.entries)
        if any(f'"{entry.task_id}"'.encode() in request for entry in entries):
            self.deliver_pending()

    def deliver_pending(self) -> None:
        """Enqueue all tasks that have not been rolled back."""
        for insertion in self._pending():
            self._deliver(insertion)

    def close(self) -> None:
        """Forget all tasks, because their transactions may outlast the store."""
        with self._lock:
            self._insertions.clear()

    def _pending(self) -> list[_Insertion]:
        with self._lock:
            return [insertion for insertion in self._insertions if insertion.is_pending()]

    def _deliver(self, insertion: _Insertion) -> None:
        with self._lock:
            if insertion in self._insertions:
                self._insertions.remove(insertion)
                self._engine.submit(_insert, insertion.entries).result()
                self._engine.submit(_deliver_all).result()


def deliver_pending(store: Tessera) -> None:
    """Enqueue the tasks that a temporary store has got with `connection=`, unless they were rolled back."""
    inbox = getattr(store.door, "test_inbox", None)
    if inbox is not None:
        inbox.deliver_pending()


def _insert(tx: Transaction, runtime: Runtime, entries: Sequence[Entry]) -> None:
    tx.save_all("add_inbox_row", [replace(entry, created_at=entry.created_at or tx.now) for entry in entries])


def _deliver_all(tx: Transaction, runtime: Runtime) -> None:
    delivery.deliver(tx, runtime, tx.one("inbox_end").value)


def _watch_transaction(connection: Any, on_commit: Callable[[], None]) -> Callable[[], bool]:
    """Call `on_commit` if a write made now commits. Return a function that checks if it is pending.

    A bare driver reports neither commits nor rollbacks, so its writes count as committed.
    """
    if is_sqlalchemy(connection):
        core = connection.connection() if hasattr(connection, "get_bind") else connection
        if core.get_execution_options().get("isolation_level") != "AUTOCOMMIT":
            return _SqlAlchemyWrite(core, on_commit).is_pending
    elif getattr(connection, "in_atomic_block", False):
        with connection.cursor() as cursor:
            wrapper = cursor.db  # `django.db.connection` stands for another object in each thread
        wrapper.on_commit(on_commit)
        return lambda: any(on_commit in entry for entry in wrapper.run_on_commit)
    on_commit()
    return lambda: False


class _SqlAlchemyWrite:
    """An imaginary write on a SQLAlchemy `Connection`."""

    def __init__(self, connection: Any, on_commit: Callable[[], None]) -> None:
        from sqlalchemy import event

        self._on_commit = on_commit
        self._is_pending = True
        self._later_savepoints = 0
        if not connection.in_transaction():
            connection.begin()
        event.listen(connection, "savepoint", self._savepoint)
        event.listen(connection, "release_savepoint", self._release_savepoint)
        event.listen(connection, "rollback_savepoint", self._rollback_savepoint)
        event.listen(connection, "rollback", self._rollback)
        event.listen(connection, "commit", self._commit)

    def is_pending(self) -> bool:
        return self._is_pending

    def _savepoint(self, *_: object) -> None:
        self._later_savepoints += 1

    def _release_savepoint(self, *_: object) -> None:
        self._later_savepoints = max(0, self._later_savepoints - 1)

    def _rollback_savepoint(self, *_: object) -> None:
        if not self._later_savepoints:
            self._is_pending = False
        self._release_savepoint()

    def _rollback(self, *_: object) -> None:
        self._is_pending = False

    def _commit(self, *_: object) -> None:
        if self._is_pending:
            self._is_pending = False
            self._on_commit()
