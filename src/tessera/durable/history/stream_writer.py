"""Buffer what a task's steps emit, and write it to the store in order and in batches.

A task's *stream* carries its steps' chunks, such as a model's tokens, to readers. A *reset* withdraws the
chunks of a step that has failed. The worker writes in *rounds*, each of which combines the appends of all its
tasks.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final
from weakref import WeakKeyDictionary

from tessera.client.asynchronous import AsyncTessera
from tessera.core import limits
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.worker import reports
from tessera.worker.held_lease import HeldLease

WRITE_SECONDS: Final = 0.015  # between one worker's rounds of requests, in which it collects chunks
PART_BYTES_MAX: Final = limits.TRANSCRIPT_ENTRY_BYTES_MAX - 2  # without the brackets
BUFFER_BYTES_MAX: Final = 4 << 20  # of one task, during an outage; later chunks leave a gap
REQUEST_BYTES_MAX: Final = 256 << 10

Append = dict[str, Any]


@dataclass
class _Part:
    """Consecutive chunks of one step as JSON, or a reset if there are none."""

    step: str
    name: str
    omitted_bytes: int
    chunks: list[bytes] = field(default_factory=list)
    size: int = 0

    def fields(self) -> dict[str, Any]:
        text = (b"[" + b",".join(self.chunks) + b"]").decode() if self.chunks else None
        return {"step": self.step, "name": self.name, "chunks": text, "omitted_bytes": self.omitted_bytes}


class StreamWriter:
    """The stream of one run of a task. `add` is safe in any thread, and `flush` runs on the worker's loop."""

    def __init__(
        self,
        held: HeldLease,
        start: Callable[[Coroutine[Any, Any, None]], object],
        prepare: Callable[[], Awaitable[None]],
    ) -> None:
        """`start` runs a coroutine in the background. `prepare` is awaited before each write."""
        self._held = held
        self._start = start
        self._prepare = prepare
        self._parts: deque[_Part] = deque()
        self._unconfirmed: Append | None = None  # if it is sent again, it must have the same key
        self._size = self._omitted = 0
        self._is_scheduled = False
        self._lock = threading.Lock()
        self._sending = asyncio.Lock()

    @property
    def is_pending(self) -> bool:
        """True if something is not durable yet."""
        with self._lock:
            return bool(self._parts or self._unconfirmed)

    def add(self, step: str, name: str, chunk: bytes | None) -> None:
        """Queue a chunk of JSON, or a reset for None."""
        with self._lock:
            last = self._parts[-1] if self._parts else None
            size = len(chunk or b"") + 1
            if chunk is not None and self._size + size > BUFFER_BYTES_MAX:
                self._omitted += size
                return
            fits = chunk and last and last.chunks and last.step == step and last.size + size <= PART_BYTES_MAX
            if last is None or self._omitted or not fits:
                last = _Part(step, name, self._omitted)
                self._parts.append(last)
            if chunk:
                last.chunks.append(chunk)
            last.size += size
            self._size += size
            self._omitted = 0
            was_scheduled, self._is_scheduled = self._is_scheduled, True
        if not was_scheduled:
            self._start(self._keep_flushing())

    async def flush(self) -> None:
        """Return once everything that was queued before the call is durable, or raise `StaleLease`."""
        async with self._sending:
            with self._lock:
                if self._omitted:  # a reader must learn of the gap, although nothing follows it
                    self._parts.append(_Part("-", "", self._omitted, [b""]))
                self._omitted = 0
                count = len(self._parts)
            while count or self._unconfirmed:
                if not self._unconfirmed:
                    count -= self._take(count)
                await self._prepare()
                await self._send()
                self._unconfirmed = None

    async def _keep_flushing(self) -> None:
        """Write in each of the worker's rounds, until there is nothing to write in one."""
        try:
            while True:
                await self._shared.next_round(self._held.link.store)
                with self._lock:
                    self._is_scheduled = bool(self._parts)
                    if not self._is_scheduled:
                        return
                await self.flush()
        except TesseraError:  # the step's outcome cannot be recorded either, which reports the error
            with self._lock:
                self._is_scheduled = False

    @cached_property
    def _shared(self) -> _SharedRequests:
        return _SHARED.setdefault(self._held.link.store, _SharedRequests())

    @cached_property
    def _keys(self) -> Iterator[str]:
        writer = self._held.link.runtime.new_id("")[-12:]
        return (f"{writer}.seq.{number}" for number in itertools.count())

    def _take(self, count: int) -> int:
        """Move up to `count` parts into the next append, and return their number."""
        with self._lock:
            parts = list[_Part]()
            size = 0
            while len(parts) < min(count, limits.TRANSCRIPT_ENTRIES_PER_APPEND_MAX) and size < PART_BYTES_MAX:
                parts.append(self._parts.popleft())
                size += parts[-1].size
            self._size -= size
            key = next(self._keys)
            task_id = self._held.lease.task_id
            self._unconfirmed = {"task_id": task_id, "key": key, "parts": [part.fields() for part in parts]}
        return len(parts)

    async def _send(self) -> None:
        held = self._held
        append = self._unconfirmed or {}
        store = held.link.store
        try:
            if not await self._shared.send(store, append | {"fencing_token": held.lease.fencing_token}):
                await held.request(lambda token: store.append_streams([append | {"fencing_token": token}]))
        except (InvalidRequest, NotFound) as error:  # this must not cost the step its result
            reports.log.error("%s: the store rejected a part of the stream: %s", held.lease.task_id, error)
            self._omitted += 1
        held.checkpoint_saved()


class _SharedRequests:
    """Combines the appends of all of a worker's tasks, so that their number does not limit the rate."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[Append, asyncio.Future[bool]]] = deque()
        self._round: asyncio.Event | None = None
        self._task: asyncio.Task[None] | None = None
        self._next_at = 0.0

    async def next_round(self, store: AsyncTessera) -> None:
        """Wait until just before the next requests, so that an append can include the latest chunks."""
        self._round = self._round or asyncio.Event()
        self._wake(store)
        await self._round.wait()

    def send(self, store: AsyncTessera, append: Append) -> asyncio.Future[bool]:
        """Return a future that is True if the append was stored. If not, send it alone to learn why."""
        self._waiting.append((append, asyncio.get_running_loop().create_future()))
        self._wake(store)
        return self._waiting[-1][1]

    def _wake(self, store: AsyncTessera) -> None:
        if self._task is None:
            self._task = asyncio.Task(self._run(store))  # not through the application's task factory

    async def _run(self, store: AsyncTessera) -> None:
        clock = asyncio.get_running_loop().time
        try:
            while self._waiting or self._round:
                await asyncio.sleep(self._next_at - clock())
                if self._round:
                    self._round.set()
                    self._round = None
                    await asyncio.sleep(0)  # the writers add their appends
                if count := len(self._waiting):
                    self._next_at = clock() + WRITE_SECONDS
                while count:
                    count -= await self._send_batch(store, count)
        finally:
            self._task = None

    async def _send_batch(self, store: AsyncTessera, count: int) -> int:
        """Send up to `count` appends in one request, and return their number."""
        batch = list[tuple[Append, asyncio.Future[bool]]]()
        size = 0
        while len(batch) < min(count, limits.STREAMS_PER_REQUEST_MAX) and size < REQUEST_BYTES_MAX:
            batch.append(self._waiting.popleft())
            size += sum(len(part["chunks"] or "") for part in batch[-1][0]["parts"])
        is_stored = False
        try:
            with suppress(TesseraError):
                is_stored = bool(await store.append_streams([append for append, _ in batch]))
        finally:
            for future in (future for _, future in batch if not future.done()):
                future.set_result(is_stored)
        return len(batch)


_SHARED: Final[WeakKeyDictionary[AsyncTessera, _SharedRequests]] = WeakKeyDictionary()
