"""End a worker's lease with the task's outcome, or find out how it has ended.

A lease ends with a result (`submit`), with a wait for child tasks (`split`), for an answer (`park`) or for a
durable task's waits (`suspend`), or by returning the task to its queue (`release`). It *lapses* if it expires
first. Each request presents the lease's fencing token, a number that the store checks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeVar

from tessera import models
from tessera.core import errors
from tessera.core.names import LAPSED
from tessera.worker import lease_state
from tessera.worker.held_lease import HEARTBEAT_TIMEOUT_SECONDS_MIN, QUERY_SECONDS, HeldLease, is_verdict
from tessera.worker.outcomes import HandOn, Release
from tessera.worker.reports import log
from tessera.worker.slots import Slot

END_SECONDS_MIN: Final = 5.0  # minimum time allowed for ending a lease, even one that may have expired
WARN_AFTER_SECONDS: Final = 1.0  # delay before warning that the store has not accepted a result
CHECKS_BEFORE_WARNING: Final = 10  # spread over that delay; a blocked event loop uses up only one
CHECK_SECONDS: Final = WARN_AFTER_SECONDS / CHECKS_BEFORE_WARNING
T = TypeVar("T")


class LeaseEnding:
    """The requests that end one lease, and their time limits."""

    def __init__(self, held: HeldLease, slot: Slot | None = None) -> None:
        """If the task's concurrency `slot` is given, a successful result can also claim the next task."""
        self._held = held
        self._slot = slot
        self._store = held.link.store
        self._limits: dict[lease_state.Phase, float] = {}  # in seconds, once the worker is shutting down
        self._end_by = 0.0  # the earliest time to give up, on the event loop's clock
        self._checks = 0  # how often the request was found unanswered
        self._sender: asyncio.Task[Any] | None = None  # None once its time is up
        self._was_cancelled = False
        self._was_redirected = False

    def submit(
        self, ok: bool, output: Any, error: str | None, *, retry: bool = True
    ) -> Coroutine[Any, Any, models.Receipt]:
        """Submit the task's result and return the receipt.

        The idempotency key is built from the task id and fencing token, as it is by `tessera submit`.
        """
        if not ok:
            self._held.apply(lease_state.failed)
        return self._end_lease(partial(self._send_result, ok, output, error, retry))

    def _send_result(
        self, ok: bool, output: Any, error: str | None, retry: bool, token: int
    ) -> Awaitable[models.Receipt]:
        task_id = self._held.lease.task_id
        key = f"{task_id}:{token}"
        request = {"task_id": task_id, "fencing_token": token, "output": output, "idempotency_key": key}
        if ok:
            return self._held.link.results.call(request, self._slot)
        # A failure claims no next task, so that the application can stop the worker when it sees the failure.
        return self._held.link.results.call(request | {"ok": False, "error": error, "retry": retry})

    async def store_output(self, label: str, parts: Sequence[str]) -> None:
        """Append text to the attempt's transcript, unless the store is too slow or rejects it."""
        append = partial(self._store.append_transcript, self._held.lease.task_id)
        entries = [{"kind": "output", "label": label, "text": text} for text in parts]
        try:
            async with asyncio.timeout(QUERY_SECONDS):
                # The handler may have written entries. An empty append returns the number of the last one.
                end = await self._held.request(lambda token: append(token, 1, []))
                await self._held.request(lambda token: append(token, end.number + 1, entries))
        except (errors.TesseraError, TimeoutError) as error:
            log.debug("%s: could not store the %s: %r", self._held.lease.task_id, label, error)

    async def retry_at(self, receipt: models.Receipt) -> str | None:
        """Return the time (RFC 3339, UTC) at which a failed task will be retried.

        Return None if the task will be retried immediately or not at all. The time is only for display, so
        also return None if the query for it is slow or fails.
        """
        if receipt.state != "ready":
            return None
        try:
            async with asyncio.timeout(HEARTBEAT_TIMEOUT_SECONDS_MIN):
                task = await self._store.task(receipt.task_id)
        except (errors.TesseraError, TimeoutError):
            return None
        waits = task.not_before is not None and task.not_before > task.updated_at
        return task.not_before if waits else None

    async def split(self, specs: Any) -> list[str]:
        """End the lease by creating a child task for each dict in `specs`. Return the children's ids."""
        task_id = self._held.lease.task_id
        return await self._end_lease(lambda token: self._store.fan_out(task_id, token, specs))

    async def park(
        self, reason: str, resume_within: float | None, input_schema: Any, **meaning: Any
    ) -> models.TaskView:
        """End the lease and make the task wait for input. `meaning` is the question's purpose and subject."""
        return await self._end_lease(
            lambda token: self._store.park(
                self._held.lease.task_id, token, reason, resume_within, input_schema=input_schema, **meaning
            )
        )

    async def suspend(self, fields: Mapping[str, Any]) -> models.Waits:
        """End the lease until one of a durable task's waits is over."""
        send = partial(self._store.update_waits, self._held.lease.task_id, suspend=True, **fields)
        return await self._end_lease(send, is_result=False)

    async def hand_on(self, outcome: HandOn) -> models.Advanced:
        """End the lease with an event of a coding task."""
        return await self._end_lease(partial(outcome.send, self._store, self._held.lease.task_id))

    async def release(self, options: Release) -> models.TaskView:
        """Release the task without counting a failure."""
        return await self._end_lease(
            lambda token: self._store.release(
                self._held.lease.task_id,
                token,
                options.delay_seconds,
                pause_seconds=options.pause_seconds,
                resource=options.resource,
            ),
            is_result=False,
        )

    async def was_handed_back(self) -> bool:
        """Return True if the handler ended the lease itself, for example by submitting a result.

        Releasing the task, or making it wait for input or for child tasks, also counts. Returns False if the
        store cannot be reached.
        """
        lease = self._held.lease
        try:
            async with asyncio.timeout(QUERY_SECONDS):
                tokens = {result.fencing_token for result in await self._store.results(lease.task_id)}
                task = await self._store.task(lease.task_id)
        except (errors.TesseraError, TimeoutError):
            return False
        # Releasing or waiting leaves no result. Assume that one of them happened if the lease is over
        # and the task has neither failed nor been cancelled.
        is_live = task.state == "leased" and task.fencing_token == lease.fencing_token
        self._was_cancelled = task.state == "cancelled"
        # A token that no claim has issued shows that someone else has handed the task on.
        self._was_redirected = task.fencing_token - lease.fencing_token > task.attempts - lease.attempts
        was_taken = self._was_cancelled or self._was_redirected
        has_not_failed = not (was_taken or self._has_lapsed(task)) and task.failures == lease.failures
        return lease.fencing_token in tokens or (has_not_failed and not is_live)

    async def confirm_stop(self) -> None:
        """Report that a cancelled task has stopped, which frees its locks. Call `was_handed_back` first."""
        lease = self._held.lease
        if self._was_cancelled or self._was_redirected:
            with suppress(errors.TesseraError, TimeoutError):  # the store always rejects it
                async with asyncio.timeout(QUERY_SECONDS):
                    await self._store.release(lease.task_id, lease.fencing_token)

    def _has_lapsed(self, task: models.TaskView) -> bool:
        """Return True if the lease seems to have lapsed, which not every queue counts as a failure."""
        state = self._held.state
        is_recorded = (task.last_error or "").startswith(LAPSED)
        if state.survives_pauses:  # the local clock misses pauses, and an earlier lapse may be on record
            has_asked = task.state == "waiting" and task.fencing_token == state.lease.fencing_token
            return is_recorded and not has_asked
        signs = (self._held.seconds_left <= 0, is_recorded)
        return any(signs) if state.policy.outlives_lease else all(signs)

    def why_lost(self) -> str | None:
        """Return why the lease ended, if that is known. Call `was_handed_back` first."""
        if self._was_cancelled:
            return "the task was cancelled"
        if self._was_redirected:
            return "the task was handed on to another worker"
        if self._held.hard_seconds_left <= 0:
            return (
                "the lease reached the queue's `lease_seconds`; long tasks must report progress to renew it"
            )
        return None

    def limit_wait(self, seconds: float, *, results: bool) -> None:
        """Allow at most `seconds` for releasing the task, because the worker is shutting down.

        If `results` is true, the same limit applies to submitting a result. A result that is not submitted in
        time is lost.
        """
        self._held.apply(lease_state.given_up)
        self._limits[lease_state.Phase.RELEASING] = seconds
        if results:
            self._limits[lease_state.Phase.SUBMITTING] = seconds
        if self._is_hurried:
            self._end_by = min(self._end_by, asyncio.get_running_loop().time() + seconds)

    @property
    def _is_hurried(self) -> bool:
        return self._held.state.phase in self._limits

    async def _end_lease(self, action: Callable[[int], Awaitable[T]], *, is_result: bool = True) -> T:
        """Run a request that ends the lease.

        While the store is unavailable, retry at least for as long as the lease may be valid. That is safe:
        the first request to take effect invalidates the fencing token, so a repeat changes nothing.
        """
        held = self._held
        if is_result:
            held.apply(lease_state.submitting, held.link.runtime.elapsed_us())
        else:
            held.apply(lease_state.releasing)
        task = asyncio.current_task()  # `asyncio.timeout` would cost every task much more
        assert task is not None
        seconds = max(END_SECONDS_MIN, held.seconds_left)
        if self._limits:
            seconds = self._limits.get(held.state.phase, seconds)
        self._sender = task
        self._end_by = task.get_loop().time() + seconds
        self._checks = 0
        held.link.timer.schedule(self._check_delay, CHECK_SECONDS)
        try:
            return await held.request(action, is_verdict)
        except (asyncio.CancelledError, TimeoutError) as error:
            # `_check_delay` clears `_sender` when it cancels this task for taking too long.
            if self._sender is None:
                task.uncancel()
            elif not isinstance(error, TimeoutError):
                raise
            end = "the worker stopped" if self._is_hurried else "the lease expired"
            raise errors.Unavailable(
                f"could not report the task's outcome: the store did not respond before {end}", definite=False
            ) from None
        finally:
            held.link.timer.cancel(self._check_delay)
            self._sender = None

    def _check_delay(self) -> None:
        """Cancel the pending submit, release or similar request if it has run out of time.

        A timer calls this periodically. It also warns once if the store is slow to accept a result.
        """
        assert self._sender is not None
        held = self._held
        loop = asyncio.get_running_loop()
        seconds = self._end_by - loop.time()
        self._checks += 1
        if self._checks == CHECKS_BEFORE_WARNING and held.state.phase is lease_state.Phase.SUBMITTING:
            loop.call_soon(held.link.on_submit_delayed, held.lease, max(0.0, seconds))
        # The loop's clock also runs while the process is stopped or starved, when no response can be read.
        is_early = self._checks * CHECK_SECONDS < END_SECONDS_MIN
        is_awaited = is_early or lease_state.awaits_ending(held.state, held.lenient_now_us)
        if seconds > 0 or (is_awaited and not self._is_hurried):
            held.link.timer.schedule(self._check_delay, CHECK_SECONDS)
        else:
            self._sender.cancel()
            self._sender = None
