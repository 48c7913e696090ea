"""Observe a connection only while no step uses it, because most drivers run one statement at a time."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final
from weakref import WeakValueDictionary

from tessera.durable.transactions.libraries import observer_of
from tessera.durable.transactions.writes import Write
from tessera.worker.reports import log

_watches: Final[WeakValueDictionary[int, Watch]] = WeakValueDictionary()  # by the connection's id


class Watch:
    """Observes a connection before the first of its overlapping steps, and after the last."""

    def __init__(self, connection: object) -> None:
        self._connection = connection  # keeps its id in use
        self._observer = observer_of(connection)
        self.is_async = self._observer.is_async
        self._steps: set[object] = set()
        self._run: object = None  # to which all those steps belong, if the state before them is known
        self._lock = asyncio.Lock() if self.is_async else threading.Lock()

    @staticmethod
    def of(connection: object) -> Watch:
        """Return the process's watch for a connection or a session."""
        return _watches.get(id(connection)) or _watches.setdefault(id(connection), Watch(connection))

    async def enter(self, step: object, run: object) -> None:
        """Note that a step of a run is about to start."""
        async with self._observing():
            self._steps.add(step)
            if len(self._steps) == 1:
                self._run = None
                await self._observer.start()
                self._run = run
            elif self._run is not run:
                self._run = None

    async def finish(self, step: object) -> Write | None:
        """Return what a step, or one that overlapped it, has left uncommitted."""
        write = None
        async with self._observing():
            self.leave(step)
            if self._run and not self._steps:
                write = await self._observer.finish()
        return write

    def leave(self, step: object) -> None:
        """Note that a step has ended in any way."""
        self._steps.discard(step)

    async def was_aborted(self, transaction: str) -> bool:
        """Return True if the server confirms that a transaction was rolled back."""
        was_aborted = False
        async with self._observing():
            if not self._steps:
                was_aborted = await self._observer.was_aborted(transaction)
        return was_aborted

    @asynccontextmanager
    async def _observing(self) -> AsyncIterator[None]:
        if isinstance(self._lock, asyncio.Lock):
            await self._lock.acquire()
        else:
            self._lock.acquire()
        try:
            yield
        except Exception as error:  # the application will meet a broken connection by itself
            log.debug("could not inspect the application's transaction: %r", error)
        finally:
            self._lock.release()
