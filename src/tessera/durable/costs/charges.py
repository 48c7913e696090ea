"""Charge a step's model calls however the step ends, and hold its permit until then.

A *permit* is the store's permission for one try of a step to count against a limit. Normally the step's row
in the task's history has the amounts, and returns the permit. A row needs a live lease and a function that
has returned, so all other amounts go to `record_costs`, which needs neither.

Why: docs/decisions/applications.md#charges
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, Final

from tessera.core.errors import TesseraError
from tessera.core.limits import STEPS_PER_RECORD_MAX
from tessera.durable.costs.usage import Usage
from tessera.durable.history.entries import Row
from tessera.durable.running.execution import Execution
from tessera.durable.scheduling.loop_hooks import unobserved
from tessera.worker import Context, reports
from tessera.worker.batches import TRANSIENT_ERRORS
from tessera.worker.held_lease import RETRY_SECONDS

_paying_kinds: Final[set[str]] = set()  # the task functions whose steps have called a model in this process


class Meter:
    """The costs and the permit of one try of a step.

    Attributes:
        permit: The name of the permit that the try has asked for, until the permit is returned.
        thread: The outcome of a function that runs in its own thread.
        is_open: True from the moment that the try has a permit or starts, until it is charged.
        is_abandoned: True if the function was still running when its step or its attempt ended.
        was_interrupted: True if the function has ended with a cancellation or a timeout.
    """

    permit: str | None = None
    thread: Future[Any] | None = None
    is_open = is_abandoned = was_interrupted = has_emitted = False
    _is_counted = False
    _ended: Future[None] | None = None  # exists while `_follow` runs

    def __init__(self, execution: Execution, name: str) -> None:
        self._execution = execution
        self._name = name
        self.usage = Usage(execution.charged)
        self._lock = threading.RLock()

    def follow(self) -> None:
        """Renew the permit, and keep the worker from exiting, until the function has ended."""
        if self._ended is None:
            self._ended = Future()
            self.is_open = True
            _start(self._execution.worker, self._follow(self._ended))

    def abandon(self) -> None:
        """Charge what a running function has reported so far. The rest is charged when it ends."""
        with self._lock:
            if self.is_open and not (self.is_abandoned or self._is_counted):
                self.is_abandoned = True
                self.follow()
                charge(self._execution, self._rows())

    def count(self, value: Any, error: BaseException | None = None) -> Any:
        """Count the function's outcome, or abandon it if its thread is still running. Return `value`."""
        thread = self.thread
        if thread is None:
            self._count(value, error)
        else:
            if not thread.done():
                self.abandon()
            thread.add_done_callback(self._count_thread)
        return value

    def close(self) -> list[Row]:
        """Return the amounts and the permit for the history, unless they are charged separately."""
        with self._lock:
            return [] if self.is_abandoned else self._close()

    @property
    def _may_pay(self) -> bool:
        """True if there are signs that the step calls a model. This never changes an amount."""
        execution = self._execution
        has_paid = execution.held.lease.kind in _paying_kinds
        return bool(execution.may_have_budget or self.permit or self.has_emitted or has_paid)

    def _count_thread(self, thread: Future[Any]) -> None:
        error = None if thread.cancelled() else thread.exception()
        self._count(None if thread.cancelled() or error else thread.result(), error)

    def _count(self, value: object, error: BaseException | None) -> None:
        with self._lock:
            self.usage.add_outcome(value if error is None else error)
            self._is_counted = True
            self.was_interrupted = error is not None and _is_interruption(error)
            if self.was_interrupted or (error is not None and self.has_emitted):
                self._note_interruption()
            if self.is_abandoned:
                charge(self._execution, self._close())

    def _note_interruption(self) -> None:
        if self._may_pay and self.usage.add_unknown():
            reports.log.warning(
                "%s: step %r was interrupted before it reported any usage, so the task's cost is marked as "
                "incomplete. To charge such a call, use record_cost in a `finally` block",
                self._execution.held.lease.task_id,
                self._name,
            )

    def _close(self) -> list[Row]:
        """End the try. Return its amounts as rows, which also name the permit to return."""
        execution = self._execution
        permit = self.permit
        self.permit = None
        self.usage.on_late_call = partial(charge, execution)
        self.is_open = False
        rows = self._rows()
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)
        return [row | {"permit": permit} for row in rows or [{}]] if permit else rows

    def _rows(self) -> list[Row]:
        if rows := self.usage.take_rows():
            if any("cost_usd" in row or row.get("input_tokens") or row.get("output_tokens") for row in rows):
                self._execution.note_cost()
            _paying_kinds.add(self._execution.held.lease.kind)
        return rows

    async def _follow(self, ended: Future[None]) -> None:
        """Renew the permit at each heartbeat interval, until the try is charged or the worker must exit."""
        held = self._execution.held
        deadline = held.link.background.expired if self._may_pay else held.link.background.exiting
        ends = asyncio.wrap_future(ended), deadline
        while not (await asyncio.wait(ends, timeout=held.interval_seconds, return_when="FIRST_COMPLETED"))[0]:
            if permit := self.permit:
                with suppress(TesseraError):
                    await held.link.store.record_costs(
                        held.lease.task_id, held.lease.fencing_token, hold=permit
                    )
        with self._lock:  # a thread that is ending starts its request first
            if not ended.done():
                if not self._may_pay:
                    reports.log.warning(
                        "%s: step %r is still running as its worker exits, so later costs are not counted",
                        held.lease.task_id,
                        self._name,
                    )
                self._count(None, asyncio.CancelledError())
        await asyncio.sleep(0)


def charge(execution: Execution, rows: Sequence[Row]) -> None:
    """Send amounts that the history cannot record, in the background. Safe in any thread."""
    if rows and not execution.policy.is_dry_run:
        _charge_keyed(execution.worker, [{"key": execution.journal.new_key()} | row for row in rows])


def charge_unrecorded(execution: Execution) -> None:
    """Charge for the rows that an ended run has not written, and for any that are added later."""
    if not execution.policy.is_dry_run:
        execution.journal.close(partial(_charge_keyed, execution.worker))  # no reference back to the run


def _charge_keyed(worker: Context, costs: list[Row]) -> None:
    if costs and not _start(worker, _send(worker, costs)):
        _report_loss(worker, costs, "the worker has stopped")


def _start(worker: Context, work: Coroutine[Any, Any, None]) -> bool:
    """Run a coroutine in the worker's background. Return False if the worker has stopped."""
    background = worker.held_lease.link.background
    if not background.is_closed:
        with suppress(RuntimeError):  # the loop is closed
            return bool(worker.loop.call_soon_threadsafe(background.start, work, context=unobserved()))
    work.close()
    return False


async def _send(worker: Context, costs: list[Row]) -> None:
    lease = worker.lease
    store = worker.held_lease.link.store
    try:
        while batch := costs[:STEPS_PER_RECORD_MAX]:
            try:
                await store.record_costs(lease.task_id, lease.fencing_token, batch)
                del costs[: len(batch)]
            except TRANSIENT_ERRORS as error:
                await asyncio.sleep(error.retry_after or RETRY_SECONDS)
    except (TesseraError, asyncio.CancelledError) as error:
        _report_loss(worker, costs, str(error) or "the worker has stopped")


def _report_loss(worker: Context, costs: Sequence[Row], why: str) -> None:
    reports.log.warning("%s: could not record these costs (%s): %s", worker.lease.task_id, why, costs)


def _is_interruption(error: BaseException) -> bool:
    """Return True for a cancellation or a timeout, including an HTTP client's. The request may be billed."""
    return not isinstance(error, Exception) or "Timeout" in type(error).__name__
