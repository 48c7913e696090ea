"""Read and write a task's recorded steps on behalf of the worker that holds its lease.

All coroutines here run on the worker's event loop. Only `record_directly` is for other threads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

import msgspec

from tessera import models
from tessera.core.errors import TesseraError
from tessera.core.limits import (
    BATCH_BYTES_MAX,
    BLOB_BYTES_MAX,
    PAGE_MAX,
    STEP_OUTPUT_BYTES_MAX,
    STEPS_PER_RECORD_MAX,
)
from tessera.library import Tessera
from tessera.worker.held_lease import HeldLease

Entry = dict[str, Any]  # an item of `record_steps`
_SCOPE: Final = "scope"


class Journal:
    """The recorded steps of one task. Concurrent writes are batched into one request to the store.

    Attributes:
        recorded: The steps that earlier attempts recorded, by key, oldest first. Filled by `open`.
        scope: The journal's random id, from which the steps' idempotency keys are derived. It is the same
            in all attempts, and after a requeue that keeps the steps.
    """

    def __init__(self, held: HeldLease) -> None:
        self.recorded: dict[str, models.Step] = {}
        self.scope = ""
        self._held = held
        self._task_id = held.lease.task_id
        self._opening: asyncio.Task[None] | None = None
        self._unsent: list[tuple[Entry, int, asyncio.Future[None]]] = []
        self._sending: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Load the task's recorded steps from the store. Later calls wait for the same load."""
        if self._opening is None:
            self._opening = asyncio.create_task(self._load())
        await asyncio.shield(self._opening)

    async def _load(self) -> None:
        if self._held.lease.attempts > 1:
            await self._read()
        scope = self._held.link.runtime.new_id("")
        if _SCOPE not in self.recorded:
            entry = {"key": _SCOPE, "name": _SCOPE, "kind": "internal", "output": scope}
            if (await self._held.request(partial(self._send, [entry]))).existing:
                await self._read()  # the task is a requeue
        self.scope = self.recorded[_SCOPE].output if _SCOPE in self.recorded else scope

    async def _read(self) -> None:
        cursor, more = 0, True
        while more:
            page = await self._held.request(partial(self._page, cursor))
            self.recorded.update((step.key, step) for step in page.steps)
            cursor, more = page.cursor, page.more

    async def _page(self, after: int, token: int) -> models.Steps:
        return await self._held.link.store.steps(self._task_id, after=after, limit=PAGE_MAX)

    async def large_output(self, step: models.Step) -> Any:
        """Download and decode a step's output that was too large to store inline."""
        parts = [await self._held.request(partial(self._blob, sha256)) for sha256 in step.blobs]
        return msgspec.json.decode(b"".join(parts))

    async def _blob(self, sha256: str, token: int) -> bytes:
        return await self._held.link.store.step_blob(self._task_id, sha256)

    async def record(self, entries: Iterable[Entry]) -> None:
        """Store entries in order, and return once they are durable.

        If the caller is cancelled, entries that were already queued are still stored.

        Raises:
            StaleLease: The lease has ended. Nothing more can be recorded.
        """
        loop, waiting = asyncio.get_running_loop(), []
        for entry in entries:
            text = msgspec.json.encode(entry.get("output"))
            if len(text) > STEP_OUTPUT_BYTES_MAX:
                entry, text = {**entry, "output": None, "blobs": await self._upload(text)}, b""
            waiting.append(loop.create_future())
            self._unsent.append((entry, len(text), waiting[-1]))
        if waiting:
            if self._sending is None:
                self._sending = asyncio.create_task(self._send_all())
            await (waiting[0] if len(waiting) == 1 else asyncio.gather(*waiting))

    def record_directly(self, store: Tessera, entry: Entry) -> bool:
        """Try to record one step from the calling thread, bypassing the event loop.

        Return False if the output is too large or the write fails. The caller should then use `record`, which
        handles both cases. Recording the same step twice is harmless.
        """
        if len(msgspec.json.encode(entry["output"])) > STEP_OUTPUT_BYTES_MAX:
            return False
        try:
            store.record_steps(self._task_id, self._held.lease.fencing_token, [entry])
        except TesseraError:
            return False
        self._held.checkpoint_saved()
        return True

    async def _upload(self, text: bytes) -> list[str]:
        parts = (text[start : start + BLOB_BYTES_MAX] for start in range(0, len(text), BLOB_BYTES_MAX))
        return [await self._held.request(partial(self._put, part)) for part in parts]

    async def _put(self, data: bytes, token: int) -> str:
        return await self._held.link.store.put_step_blob(self._task_id, token, data)

    async def _send_all(self) -> None:
        try:
            while self._unsent:
                batch = self._next_batch()
                failure = None
                try:
                    await self._held.request(partial(self._send, [entry for entry, _, _ in batch]))
                    self._held.checkpoint_saved()
                except Exception as error:  # passed on to the callers
                    failure = error
                for future in (future for _, _, future in batch if not future.done()):
                    if failure is None:
                        future.set_result(None)
                    else:
                        future.set_exception(failure)
        finally:
            self._sending = None

    def _next_batch(self) -> list[tuple[Entry, int, asyncio.Future[None]]]:
        count = total = 0
        for _, size, _ in self._unsent[:STEPS_PER_RECORD_MAX]:
            if (total := total + size) > BATCH_BYTES_MAX:
                break
            count += 1
        batch, self._unsent = self._unsent[:count], self._unsent[count:]
        return batch

    async def _send(self, entries: list[Entry], token: int) -> models.StepsRecorded:
        return await self._held.link.store.record_steps(self._task_id, token, entries)

    async def close(self) -> None:
        """Wait for requests that are still in flight."""
        if pending := [task for task in (self._opening, self._sending) if task and not task.done()]:
            await asyncio.wait(pending)
