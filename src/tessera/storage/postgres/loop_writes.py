"""Connects a worker's event loop to the notices that PostgreSQL carries between processes."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Protocol
from weakref import WeakValueDictionary

from tessera.storage.port import CommitSummary, IdleWorker
from tessera.storage.remote_engine import RemoteEngine, RemoteLoopWrites


class Channel(Protocol):
    """A store's notification channel."""

    @property
    def is_listening(self) -> bool:
        """False behind a connection pooler, and while no connection is available for listening."""

    def publish(self, idle: IdleWorker) -> None:
        """Send a notice, or drop it if the database is busy or unavailable."""


class PostgresLoopWrites(RemoteLoopWrites):
    """The implementation of `NotifyingLoopWrites`."""

    def __init__(
        self, engine: RemoteEngine, loop: asyncio.AbstractEventLoop, threads: Executor, channel: Channel
    ) -> None:
        super().__init__(engine, loop)
        self._threads = threads
        self._channel = channel
        self._calls: WeakValueDictionary[str, asyncio.Event] = WeakValueDictionary()
        self._subscriber: Callable[[CommitSummary], None] | None = None
        self._unsent: deque[IdleWorker] = deque()
        self._sending = threading.Lock()

    def on_call(self, permit: str, called: asyncio.Event) -> bool:
        self._calls[permit] = called
        self._engine.watch(self._on_commit)
        return self._channel.is_listening

    def subscribe(self, callback: Callable[[CommitSummary], None]) -> None:
        self._subscriber = callback

    def publish(self, idle: IdleWorker) -> asyncio.Future[None] | None:
        if not self._channel.is_listening:
            return None
        self._unsent.append(idle)
        return self._loop.run_in_executor(self._threads, self._publish_oldest)

    def _publish_oldest(self) -> None:
        with self._sending:  # a worker would stay in line if its leaving overtook its joining
            self._channel.publish(self._unsent.popleft())

    def _on_commit(self, news: CommitSummary) -> None:
        if news.called and (called := self._calls.get(news.called)):
            self._call_on_loop(called.set)
        if self._subscriber and (news.foreign or news.ready or news.idle):
            self._call_on_loop(self._subscriber, news)
        super()._on_commit(news)
