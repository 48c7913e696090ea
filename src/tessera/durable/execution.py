"""The state of one run of a task function, shared by its steps and its waits."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Coroutine, Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any, TypeVar

from tessera import models
from tessera.core.errors import StaleLease
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us
from tessera.durable.journal import Entry, Journal
from tessera.durable.replay import Call, Replay, current_branch
from tessera.durable.step_failures import FAILED, StepFailures, standing_failures
from tessera.durable.turns import Turns
from tessera.worker.context import Context
from tessera.worker.held_lease import LeaseStatus

T = TypeVar("T")


class Suspended(BaseException):
    """Raised to exit a synchronous task function that has to wait. The function is replayed later."""


class Execution:
    """One run of a task function, from its first line until it returns, raises or waits.

    Attributes:
        interruption: The exception that ends this run early, or None. The task function cannot suppress
            this exception: every later step raises it again.
        deferred: Unsaved records, such as costs. They are saved with the next step or when the run ends.
    """

    def __init__(self, worker: Context, *, rerun_changed: bool) -> None:
        self.worker = worker
        self.held = worker.held_lease
        self.journal = Journal(self.held)
        self.replay = Replay(self.held.lease.task_id, rerun_changed=rerun_changed)
        self.failures = StepFailures()
        self.turns = Turns()
        self.interruption: BaseException | None = None
        self.deferred: list[Entry] = []
        self.is_over = False
        self.number = 0  # counts the runs that recorded something, across requeues; 0 until `open`
        self.latest_result = 0  # the latest run that produced a result which the function has seen
        self.busy = 0  # async steps and store requests in progress
        self.when_idle: asyncio.Event | None = None
        self.elapsed_us = self.held.link.runtime.elapsed_us
        self._start_us = self.elapsed_us()
        self._standing: dict[str, str] = {}
        self._has_branches = False
        self._ranks = count(1)

    def now_us(self) -> int:
        """Return the time on the store's clock, so that workers' clocks need not agree."""
        return instant_us(self.held.lease.claimed_at) + self.elapsed_us() - self._start_us

    def run_seconds(self) -> float:
        """Return the seconds since this run of the task function started."""
        return (self.elapsed_us() - self._start_us) / SECOND_US

    async def open(self) -> None:
        """Load the journal (the steps that earlier runs recorded), and assign this run its number."""
        await self.journal.open()
        if not self.number:
            recorded = self.journal.recorded
            self._standing = standing_failures(recorded)
            self.number = 1 + max(
                ((entry.detail or {}).get("run", 0) for entry in recorded.values()), default=0
            )

    def find(self, call: Call) -> models.Step | None:
        """Return the recorded result or failure of a step or wait, or None if there is none."""
        recorded = self.journal.recorded
        key = self._standing.get(call.key, call.key)
        # If one run has both, the step was cancelled while its result was being recorded.
        if call.key in recorded and key != f"{call.key}{FAILED}{recorded[call.key].detail['run']}":
            key = call.key
        with self.interrupting():
            return self.replay.find(call, key, recorded)

    def entry(self, call: Call, kind: str, **fields: Any) -> Entry:
        """Build the entry that records `call` in the task's list of steps."""
        detail = {"run": self.number, "position": call.position, **fields.pop("detail", {})}
        if call.labels:
            detail["labels"] = list(call.labels)
        return {"key": call.key, "name": call.name, "kind": kind, "detail": detail, **fields}

    def next_turn(self) -> dict[str, int]:
        """Number a step that has just finished, so that a replay can finish steps in the same order.

        Return `{"turn": n}` if the task function is async and runs concurrent code, and the caller is on the
        worker's event loop. Otherwise return `{}`.
        """
        return {"turn": next(self._ranks)} if self._has_branches and self._is_on_loop() else {}

    async def take_turn(self, detail: dict[str, Any], request: Awaitable[Any] | None = None) -> None:
        """Wait until a step may return its result, so that replays keep the original order of steps.

        Args:
            detail: The step's metadata. `detail["turn"]`, if present, is the step's place in that order.
            request: A store request to await as well, such as the one that saves the step's result.
        """
        if "turn" in detail and self._is_on_loop():
            started = None if request is None else asyncio.ensure_future(request)
            await self.turns.wait((detail["run"], detail["turn"]), started)
        elif request is not None:
            await request

    def _is_on_loop(self) -> bool:
        branch = current_branch()
        return isinstance(branch, asyncio.Task) and branch.get_loop() is self.worker.loop

    async def record(self, entries: list[Entry]) -> None:
        """Write `entries` to the step journal, after any entries buffered in `deferred`."""
        length = len(self.deferred)  # other threads may append meanwhile
        new = [entry for entry in self.deferred[:length] if entry["key"] not in self.journal.recorded]
        del self.deferred[:length]
        await self.journal.record(new + entries)

    def record_blocking(self, entries: list[Entry]) -> None:
        """Write `entries` to the step journal from a synchronous task function's thread.

        Any entries buffered in `deferred` are written first.
        """
        is_single = len(entries) == 1 and not self.deferred
        if not (is_single and self.journal.record_directly(self.worker.store, entries[0])):
            self.blocking(self.record(entries))

    def check(self) -> None:
        """Raise if this run of the task function was interrupted or has ended.

        Call this before starting a step or a wait.
        """
        if self.interruption is not None:
            raise self.interruption
        if self.is_over:
            raise asyncio.CancelledError

    @property
    def may_be_stale(self) -> bool:
        """True if the lease may have expired, for example because the process was frozen."""
        return self.held.seconds_left <= 0

    async def confirm_lease(self) -> None:
        """Raise `StaleLease` unless the store confirms the lease. Another worker may have the task by now."""
        status, _ = await self.held.heartbeat()
        if status not in (LeaseStatus.LIVE, LeaseStatus.UNKNOWN):
            raise StaleLease

    @contextmanager
    def interrupting(self) -> Iterator[None]:
        """Context manager that aborts this run of the task function if the `with` block raises.

        The run is aborted even if the task function catches the exception.
        """
        try:
            yield
        except Exception as error:
            self.interruption = self.interruption or error
            raise

    @contextmanager
    def working(self) -> Iterator[None]:
        """Context manager that marks a step or store request as in progress.

        A worker normally stops running a task that sleeps or waits for an answer. It delays doing so until
        the `with` block ends, so that the work in progress is not cut short.
        """
        self.busy += 1
        self._has_branches |= current_branch() is not self.replay.main_branch
        try:
            yield
        finally:
            self.busy -= 1
            if self.when_idle is not None and not self.busy:
                self.when_idle.set()

    async def on_loop(self, request: Coroutine[Any, Any, T]) -> T:
        """Await a request to the store, from the worker's event loop or from any other."""
        with self.interrupting():
            if asyncio.get_running_loop() is self.worker.loop:
                return await request
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(request, self.worker.loop))

    def blocking(self, request: Coroutine[Any, Any, T]) -> T:
        """Run a request to the store from a synchronous function's thread."""
        with self.interrupting():
            return asyncio.run_coroutine_threadsafe(request, self.worker.loop).result()
