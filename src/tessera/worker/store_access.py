"""Async access to the worker's store.

A remote service is accessed through the async client. For a store opened in this process, writes use the
storage engine's asyncio interface and reads run in a thread pool. Any other transport runs entirely in the
thread pool. The operations are the same in all cases, except that claims can long-poll only on a service.

A store's transport is its `door`. Its `call` takes an operation's name (`verb`) and the JSON request (`ask`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, BinaryIO, Final

from msgspec import structs

from tessera.access.grants import Caller
from tessera.api.operations import OPERATIONS
from tessera.client import AsyncTessera
from tessera.client.asynchronous import async_transport
from tessera.client.synchronous import HttpTransport
from tessera.core.errors import TesseraError, Unauthorized
from tessera.core.limits import LARGE_BATCH_MIN
from tessera.core.names import LEASE_KEEPERS
from tessera.library import Door, Tessera
from tessera.opening import LocalTransport, decode_operation
from tessera.queue import long_polling
from tessera.queue.models import Empty, SubmitAndClaim
from tessera.queue.submit_and_claim import BehindWaitingClaims
from tessera.storage.port import FileLoopWrites, LoopWrites, NotifyingLoopWrites, Verb

THREADS: Final = 4  # for reads and disk syncs; a store has no more read connections than this
SERVICE_BATCH_MIN: Final = 4  # from this size, a service gains from working on one batch beside the worker
CLAIMS: Final = frozenset({"claim", "claim_batch"})
# Commits may keep waking a worker that has nothing to claim. The interval between such wake-ups doubles.
WAKE_SECONDS_MIN: Final = 0.0005
WAKE_SECONDS_MAX: Final = 0.25
ARRIVAL_CHECK_SECONDS: Final = 0.04


class ThreadedTransport:
    """An async adapter that runs a synchronous transport's operations in a thread pool."""

    def __init__(self, transport: Door, threads: ThreadPoolExecutor) -> None:
        self._transport = transport
        self._threads = threads
        self._lease_threads = ThreadPoolExecutor(THREADS, thread_name_prefix="tessera-worker-leases")

    async def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation in a thread pool. Heartbeats have their own, so that no upload delays them."""
        loop = asyncio.get_running_loop()
        threads = self._lease_threads if verb in LEASE_KEEPERS else self._threads
        return await loop.run_in_executor(threads, self._transport.call, verb, ask, body)

    def as_key(self, secret: str) -> ThreadedTransport:
        """Return an adapter that authenticates with the given API key."""
        return ThreadedTransport(self._transport.as_key(secret), self._threads)

    async def close(self) -> None:
        """Shut down the thread pool. The store stays open."""
        self._threads.shutdown(wait=False)
        self._lease_threads.shutdown(wait=False)


class LoopTransport(ThreadedTransport):
    """An async adapter for a store that is open in this process.

    Writes go straight from the event loop to the storage engine. Reads run in a thread pool.
    """

    def __init__(self, transport: LocalTransport, threads: ThreadPoolExecutor, writes: LoopWrites) -> None:
        super().__init__(transport, threads)
        self._local = transport
        self._writes = writes
        self.notices = writes if isinstance(writes, NotifyingLoopWrites) else None
        # The caller is safe to keep, because every transaction checks that its key is still valid.
        self._caller: Caller | None = None if transport.has_key else transport.caller()
        self._woken_at = 0.0  # the loop's time when `task_ready` last returned
        self._wake_seconds = 0.0  # the interval until it may return again

    async def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation and return its response once the changes are durable."""
        operation = OPERATIONS[verb]
        if operation.reads or operation.body == "bytes" or operation.is_multi_transaction:
            return await super().call(verb, ask, body)
        if self._caller is None:
            self._caller = await asyncio.get_running_loop().run_in_executor(self._threads, self._local.caller)
        run, request = decode_operation(verb, ask)
        if long_polling.seconds(request):
            return await super().call(verb, ask, body)
        if isinstance(request, SubmitAndClaim):  # other workers may be waiting, and nothing records that
            request = BehindWaitingClaims(**structs.asdict(request))
        if verb in CLAIMS:
            self._writes.forget_changes()
        try:
            response = await self._write(run, request)
        except Unauthorized:  # the key's file may have a new one
            self._caller = None
            return await super().call(verb, ask, body)
        if verb in CLAIMS and not isinstance(response, Empty):
            self._wake_seconds = 0
        return response

    @property
    def key_id(self) -> str | None:
        """The id of the API key that the last write used."""
        return self._caller.key_id if self._caller else None

    async def task_ready(self, queues: Collection[str]) -> None:
        """Wait until a task may have become ready in one of the queues since the last claim."""
        loop = asyncio.get_running_loop()
        seconds = self._woken_at + self._wake_seconds - loop.time()
        if seconds > 0:
            await asyncio.sleep(seconds)
        await self._writes.changed(queues)
        self._woken_at = loop.time()
        self._wake_seconds = min(2 * self._wake_seconds or WAKE_SECONDS_MIN, WAKE_SECONDS_MAX)

    async def has_changed(self, queues: Collection[str]) -> bool:
        """Return True if a commit since the last claim or call may have made a task ready. Do not wait."""
        try:
            async with asyncio.timeout(0):
                await self._writes.changed(queues)
        except TimeoutError:
            return False
        self._writes.forget_changes()
        return True

    def as_key(self, secret: str) -> LoopTransport:
        """Return an adapter that authenticates with the given API key."""
        return LoopTransport(self._local.as_key(secret), self._threads, self._writes)

    async def close(self) -> None:
        """Stop watching for commits, and shut down the thread pool. The store stays open."""
        self._writes.close()
        await super().close()

    def _write(self, run: Verb, request: object) -> Awaitable[Any]:
        return self._writes.submit(run, self._caller, request)


class OwnLoopTransport(LoopTransport):
    """An async adapter for a SQLite file, on an event loop that runs nothing but one worker.

    If a request carries the result of every running task, no handler needs the loop and no other result can
    join the commit. The loop then waits for the disk itself, which saves two thread switches.
    """

    _writes: FileLoopWrites

    def __init__(self, *args: Any, count_running: Callable[[], int]) -> None:
        super().__init__(*args)
        self._count_running = count_running

    @property
    def is_blocking(self) -> bool:
        """True while the loop waits for the disk. Safe in any thread."""
        return self._writes.is_blocking

    def _write(self, run: Verb, request: object) -> Awaitable[Any]:
        results = len(request.submits) if isinstance(request, SubmitAndClaim) else 0
        write = self._writes.run_now if results == self._count_running() else self._writes.submit
        return write(run, self._caller, request)


async def task_ready(store: AsyncTessera, queues: Collection[str]) -> None:
    """Wait for a hint that one of `queues` may have a new task ready.

    A task that arrived since the last claim through `store` also counts. Some kinds of store never give this
    hint, so the caller must use a timeout and then claim anyway.
    """
    if isinstance(store.door, LoopTransport):
        await store.door.task_ready(queues)
    else:
        await asyncio.Event().wait()


def on_call(store: AsyncTessera, permit: str, called: asyncio.Event) -> bool:
    """Set `called` whenever a step's turn at a limit comes. Return False if the step must poll instead."""
    notices = store.door.notices if isinstance(store.door, LoopTransport) else None
    return notices is not None and notices.on_call(permit, called)


def splits_batches(store: AsyncTessera, slots: int) -> bool:
    """Return True if a worker should handle one half of its slots while the store works on the other."""
    half_min = LARGE_BATCH_MIN if isinstance(store.door, LoopTransport) else SERVICE_BATCH_MIN
    return slots >= 2 * half_min and not isinstance(store.door, OwnLoopTransport)


def async_view(store: Tessera, count_running: Callable[[], int] | None = None) -> tuple[AsyncTessera, bool]:
    """Return an async wrapper for the store, and whether its claims can wait for a task (long-poll).

    Call this on the event loop that will use the wrapper. The caller must close the wrapper, which does not
    close `store`. A worker that has the loop to itself passes a function that counts its running tasks.
    """
    transport = store.door
    if isinstance(transport, HttpTransport):
        http = async_transport(transport.wire, transport.retry_policy, transport.runtime)
        http.keeps_briefs = True
        return AsyncTessera(http), True
    threads = ThreadPoolExecutor(THREADS, thread_name_prefix="tessera-worker-store")
    # Not `isinstance`: the loop would bypass a subclass's `call`.
    if type(transport) is LocalTransport and (
        writes := transport.on_loop(asyncio.get_running_loop(), threads)
    ):
        if count_running is not None and isinstance(writes, FileLoopWrites):
            return AsyncTessera(
                OwnLoopTransport(transport, threads, writes, count_running=count_running)
            ), False
        return AsyncTessera(LoopTransport(transport, threads, writes)), False
    return AsyncTessera(ThreadedTransport(transport, threads)), False


async def watch_arrivals(
    store: AsyncTessera, queues: Sequence[str], on_arrival: Callable[[], object]
) -> None:
    """Call `on_arrival` whenever the counts of `queues` change while a task is ready, until cancelled.

    This is only a hint, which a service never gives. The worker must also poll.
    """
    transport = store.door
    last_counts = None
    while isinstance(transport, LoopTransport):
        await asyncio.sleep(ARRIVAL_CHECK_SECONDS)
        if not await transport.has_changed(queues):
            continue
        with suppress(TesseraError):  # the next claim reports it
            backlogs = [await store.backlog(queue) for queue in queues]
            counts = [(backlog.ready, backlog.leased) for backlog in backlogs]
            if counts != last_counts and any(backlog.ready for backlog in backlogs):
                on_arrival()
            last_counts = counts
