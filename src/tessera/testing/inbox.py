"""Let a temporary store accept `connection=`, with any database.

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
from tessera.queue.inbox import delivery, facts
from tessera.queue.inbox.entries import Entry
from tessera.storage.app_connections import Exchange, Visibility, is_sqlalchemy
from tessera.storage.port import Engine, Transaction
from tessera.testing.transactions import _watch_transaction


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
        """Return the JSON of the wanted `Facts`."""
        yield from ()
        entries = (entry for each in self._pending() for entry in each.entries)
        payloads = (entry.payload for entry in entries if entry.task_id == wanted.task_id)
        found = replace(self._engine.read(facts.read, wanted), undelivered=next(payloads, None))
        return msgspec.json.encode(found).decode()

    def insert(self, entries: Sequence[Entry], queue: str) -> Exchange[None]:
        """Keep rows until their transaction commits, or the test asks for them."""
        yield _Insertion(entries)

    def before_request(self, request: bytes) -> None:
        """Deliver the pending tasks if a request's JSON names one."""
        if not self._insertions:
            return
        entries = (entry for each in self._pending() for entry in each.entries)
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
            return [each for each in self._insertions if each.is_pending()]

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
    tx.save_all("add_inbox_row", [replace(each, created_at=each.created_at or tx.now) for each in entries])


def _deliver_all(tx: Transaction, runtime: Runtime) -> None:
    delivery.deliver(tx, runtime, tx.one("inbox_end").value)
