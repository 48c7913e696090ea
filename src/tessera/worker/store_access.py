"""Async access to the worker's store.

A service is accessed through the async client, and a local store through a thread pool. The operations are
the same in both cases, except that claims can long-poll only on a service.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any, BinaryIO, Final

from tessera.client import AsyncTessera
from tessera.client.asynchronous import async_transport
from tessera.client.synchronous import HttpTransport
from tessera.library import Door, Tessera

THREADS: Final = 4  # each write waits for a disk sync, so more threads would not be faster


class ThreadedTransport:
    """An async adapter that runs a synchronous transport's operations in a thread pool."""

    def __init__(self, door: Door, threads: ThreadPoolExecutor) -> None:
        self._transport = door
        self._threads = threads

    async def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation in the thread pool."""
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._threads, self._transport.call, verb, ask, body)

    def as_key(self, secret: str) -> ThreadedTransport:
        """Return an adapter that authenticates with the given API key."""
        return ThreadedTransport(self._transport.as_key(secret), self._threads)

    async def close(self) -> None:
        """Shut down the thread pool. The store stays open."""
        self._threads.shutdown(wait=False)


def async_view(store: Tessera) -> tuple[AsyncTessera, bool]:
    """Return an async wrapper for the store, and whether its claims can wait for a task (long-poll).

    The caller must close the wrapper. That leaves the original store open.
    """
    door = store.door
    if isinstance(door, HttpTransport):
        return AsyncTessera(async_transport(door.wire, door.retry_policy, door.runtime)), True
    threads = ThreadPoolExecutor(THREADS, thread_name_prefix="tessera-worker-store")
    return AsyncTessera(ThreadedTransport(door, threads)), False
