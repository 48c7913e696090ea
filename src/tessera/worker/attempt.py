"""One attempt at a task: run the handler, send heartbeats meanwhile, and submit the outcome.

The worker holds the task under a *lease*, which heartbeats extend. Instead of an output, a handler can return
`Split` (wait for child tasks), `Park` (wait for an answer), `Release` (put the task back) or, for a durable
task, `Suspend`. A handler that ends the lease with its own call to the store has *handed it back*.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from tessera.core import errors, states, text_tasks
from tessera.core.canonical_json import canonical, encode_with_models, receipt_hash
from tessera.core.limits import OUTPUT_BYTES_MAX, SECOND_US
from tessera.core.names import ERROR_CAUSE
from tessera.library import Tessera
from tessera.queue.models import Lease, Receipt
from tessera.worker import activity, children, django_db, failures, lease_state, reports
from tessera.worker.batches import TRANSIENT_ERRORS
from tessera.worker.context import AttemptState, Context
from tessera.worker.held_lease import HeldLease, LeaseStatus
from tessera.worker.lease_ending import LeaseEnding
from tessera.worker.outcomes import Failed, HandOn, Park, Release, Split, Stopped, Suspend, Unfit
from tessera.worker.reports import Report
from tessera.worker.slots import Slot

Handler = Callable[[Lease, Context], Any]
SHUTDOWN_SECONDS: Final = 2.0  # how long a worker that is shutting down waits for the store
TIMED_OUT: Final = "timed out after the queue's `lease_seconds` without progress"
_NOT_RETRIED: Final = "The task is not retried, because the work would be repeated"
_OUTPUT_ADVICE: Final = "return JSON data of at most 1 MiB, and store anything larger as a blob"
_SPLIT_TWICE: Final = (
    "the task could not be split: the handler returned an empty Split twice in a row. After the first, "
    "`lease.children` is true even if it is empty: split only `if not lease.children`"
)


def is_async(handler: Handler) -> bool:
    """Return True if the handler is a coroutine function, or an object with an async `__call__`."""
    return inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(
        getattr(handler, "__call__", None)  # noqa: B004 - not a test for being callable
    )


class Attempt:
    """One attempt at a task: runs the handler, keeps the lease alive and submits the outcome.

    Everything runs on the worker's event loop, except that a synchronous handler gets its own thread. That
    thread cannot be interrupted.

    The attempt and its handler share only an `AttemptState`. The claim loop calls `run`, `stop` and
    `give_up`, and the watchdog calls `disown`.

    Attributes:
        unfit: Set if the handler has reported that this worker cannot process any task.
    """

    def __init__(self, store: Tessera, held: HeldLease, slot: Slot) -> None:
        self.held = held
        self._state = AttemptState(held, slot)
        self.context = Context(store, self._state)
        self._activity = slot.activity
        self._ending = LeaseEnding(held, slot)
        self._timer = held.link.timer
        self._runtime = held.link.runtime
        self._loop = asyncio.get_running_loop()
        # Resolves with the handler's outcome. Before it starts, this is any preparation that may fail first.
        self._ended: asyncio.Future[Any] = self._loop.create_future()
        self._context_variables = contextvars.copy_context()  # includes the trace context
        self._heartbeat: asyncio.Task[None] | None = None  # the one that is under way
        self._handed_back = False
        self._has_started = False
        self._is_abandoned = False  # the handler may still be running
        self._why_lost = ""
        self._timeout: asyncio.Task[Report] | None = None
        self.unfit: Unfit | None = None

    def stop(self) -> None:
        """Ask the handler to stop."""
        self.context.tell_stopping()

    def give_up(self, at_once: bool) -> None:
        """Stop waiting for the handler because the worker is shutting down, and release the task.

        The store gets `SHUTDOWN_SECONDS` to confirm the release.

        If the handler has already returned a result, that result is submitted instead, with retries until the
        lease expires. Set `at_once` to limit those retries to `SHUTDOWN_SECONDS` too.
        """
        self._ending.limit_wait(SHUTDOWN_SECONDS, results=at_once)
        self.context.tell_stopping()
        self._ended.cancel()  # interrupts a coroutine; a thread keeps running and its result is ignored
        self._timer.schedule(self._abandon, activity.CLEANUP_SECONDS)

    def disown(self, why: str) -> None:
        """Stop the handler, because the watchdog is ending its lease. Safe in any thread."""
        self._why_lost = why
        self._state.is_lost = True
        self.held.apply(lease_state.given_up)
        self._loop.call_soon_threadsafe(self._lose)

    async def run(self, handler: Handler, on_loop: bool) -> Report:
        """Run the handler, end the lease and return a report. Set `on_loop` for an `async` handler."""
        held = self.held
        held.start(self._hasten_heartbeat)
        self._state.on_timeout = self._time_out
        try:
            if held.seconds_left <= 0 and (await held.heartbeat())[0] is not LeaseStatus.LIVE:
                self._lose()  # the claim's response was read too late
            # Only now, because the store rejects a second heartbeat for a lease in the same batch.
            self._timer.schedule(self._beat, min(held.interval_seconds, max(0.0, held.seconds_left / 2)))
            if held.lease.attempts > 1 and text_tasks.is_text(held.lease.labels):
                await self._check_interruption()
            if held.lease.children and children.may_lack_outputs(held.lease) and not self._ended.done():
                await self._load_child_outputs()
            if not self._state.slot.enter():  # the task that lent this slot took it back during the claim
                await self._state.enter_slot(self._is_unwanted)
            await self._call(handler, on_loop)
            outcome = self._outcome()
            if isinstance(outcome, Split) and outcome.children in ([], ()):
                # There are no children to wait for.
                held.amend(children=held.lease.children or children.NoChildren())
                self._ended = self._loop.create_future()
                await self._call(handler, on_loop)
            return await self._finish()
        finally:
            held.finish()
            self._state.on_timeout = None
            self._state.on_stuck_thread = None
            self._activity.runner = None
            django_db.release()
            for step in self._activity.steps.copy():
                step.abandon()
            self._timer.cancel(self._abandon)
            self._timer.cancel(self._beat)
            if self._heartbeat is not None:
                self._heartbeat.cancel()
                with suppress(asyncio.CancelledError):
                    await self._heartbeat

    # While the handler runs

    async def _check_interruption(self) -> None:
        """If the task may not start yet, store its outcome in `_ended`, so that the handler does not run."""
        from tessera.worker import interruptions  # imported lazily: few tasks need it

        check = asyncio.to_thread(interruptions.check, self.context.store, self.held.lease)
        self._ended = self._loop.create_task(check)
        await self._until_ended()
        if self._outcome() is None:
            self._ended = self._loop.create_future()

    async def _load_child_outputs(self) -> None:
        """Fetch the child task outputs that were too large to come with the claim.

        If fetching fails, the error is stored in `_ended` and the handler does not run.
        """
        self._ended = self._loop.create_task(self.held.load_child_outputs())
        await self._until_ended()
        if not self._ended.cancelled() and self._ended.exception() is None:
            self._ended = self._loop.create_future()

    async def _call(self, handler: Handler, on_loop: bool) -> None:
        """Run the handler. Skip it if the attempt has already ended or the worker is stopping."""
        if not self._is_unwanted():
            self._start(handler, on_loop)
            await self._until_ended()

    def _is_unwanted(self) -> bool:
        """Return True if the handler should not start."""
        return self._ended.done() or self._state.is_stopping or self.context.lost

    def _start(self, handler: Handler, on_loop: bool) -> None:
        django_db.release()
        self._has_started = True
        running = self._activity
        variables = contextvars.copy_context()  # with the trace context
        variables.run(activity.current.set, running)
        if on_loop:
            work = handler(self.held.lease, self.context)
            self._ended = running.runner = variables.run(self._loop.create_task, work)
        else:
            name = f"tessera-handler-{self.held.lease.task_id}"
            arguments = (self._in_thread, handler)
            running.runner = threading.Thread(target=variables.run, args=arguments, name=name, daemon=True)
            self._state.on_stuck_thread = self._leave_thread
            running.runner.start()

    def _in_thread(self, handler: Handler) -> None:
        result = None
        failure = None
        try:
            result = handler(self.held.lease, self.context)
        except BaseException as error:  # every exception is handled on the event loop
            failure = error
        django_db.close()
        with suppress(RuntimeError):  # the loop is closed: the worker has abandoned this handler
            self._loop.call_soon_threadsafe(self._set_outcome, result, failure)

    def _set_outcome(self, result: Any, failure: BaseException | None) -> None:
        if self._ended.done():
            return
        if failure is None:
            self._ended.set_result(result)
        elif isinstance(failure, StopIteration | asyncio.CancelledError):  # a future cannot hold these
            error = RuntimeError(f"{type(failure).__name__}: {failure}")
            self._ended.set_exception(error.with_traceback(failure.__traceback__))
        else:
            self._ended.set_exception(failure)

    def _leave_thread(self, failure: BaseException) -> None:
        self._is_abandoned = True
        self._activity.abandon_threads()
        self._set_outcome(None, failure)

    async def _until_ended(self) -> None:
        """Wait until the handler has ended. A cancelled `async` handler gets to finish its cleanup."""
        try:
            await self._ended
        except BaseException:  # `_outcome` reads the handler's exception
            if not self._ended.done():
                raise

    def _beat(self) -> None:
        self._heartbeat = asyncio.create_task(self._send_heartbeat(), context=self._context_variables)

    def _hasten_heartbeat(self) -> None:
        seconds = lease_state.seconds_until_progress(self.held.state, self._runtime.elapsed_us())
        if seconds is not None:
            self._timer.hasten(self._beat, seconds)

    async def _send_heartbeat(self) -> None:
        """Send a heartbeat and schedule the next one.

        If the lease has ended, interrupt the handler, unless the handler ended the lease itself. If it
        expires during an outage, a durable task continues, as does a thread that does not ask about it.
        """
        held = self.held
        state = self._state
        status, pause = (LeaseStatus.LOST, 0.0) if state.is_lost else await held.heartbeat()
        needs_lease = not (held.state.policy.outlives_lease or self._ended.done())
        state.is_in_doubt = status is LeaseStatus.EXPIRED and needs_lease
        if status is LeaseStatus.TIMED_OUT and not self._ended.done():
            self._time_out(f"{TIMED_OUT}: {self._position()}")
        elif status is LeaseStatus.LOST and not state.is_lost and await self._ending.was_handed_back():
            self._handed_back = True
        elif status is LeaseStatus.LOST or (state.is_in_doubt and self._is_interruptible()):
            self._lose()
        else:
            self._heartbeat = None
            self._timer.schedule(self._beat, pause)
            self._hasten_heartbeat()

    def _is_interruptible(self) -> bool:
        """Return True if the handler is a coroutine, or a thread that waits to be told to stop."""
        return isinstance(self._ended, asyncio.Task) or bool(self._state.waiters)

    def _lose(self) -> None:
        """Interrupt the handler. If it continues, abandon it after `CLEANUP_SECONDS`.

        If the lease has merely expired, the handler keeps its slot until it would have timed out. Otherwise
        an outage would make a worker run more handlers than it has slots.
        """
        self.held.apply(lease_state.given_up)
        self.context.tell_lost()
        if isinstance(self._ended, asyncio.Task):
            self._ended.cancel()
        if not self._ended.done():
            seconds = 0.0 if self.held.seconds_left > 0 else max(0.0, self.held.hard_seconds_left)
            self._timer.schedule(self._abandon, seconds + activity.CLEANUP_SECONDS)

    def _time_out(self, why: str) -> None:
        """Fail the attempt now, while its lease is live, and give the handler a moment to clean up."""
        if not (self._ended.done() or self._state.is_lost):
            reports.log.warning("%s (%s): %s", self.held.lease.task_id, self.held.lease.kind, why)
            failing = self._submit_failure(why, retry=self.held.has_retries)
            self._timeout = self._context_variables.copy().run(asyncio.create_task, failing)
            self._activity.abandon_threads()
            self._lose()
            self._timer.cancel(self._beat)
            self._timer.schedule(self._abandon, activity.CLEANUP_SECONDS)

    def _position(self) -> str:
        """Describe the line that the handler's latest step, or else the handler itself, has reached."""
        return [self._activity, *self._activity.steps][-1].position()

    def _abandon(self) -> None:
        """Stop waiting for a handler that ignores its interruption, unless it supervises a program."""
        if not self.held.state.policy.stops_itself and self._ended.cancel():
            self._is_abandoned = True
            lease = self.held.lease
            position = self._position()
            reports.log.warning(
                "%s (%s): abandoned, because it did not stop: %s", lease.task_id, lease.kind, position
            )
            self._activity.abandon_threads()
            activity.close_cancelled(self._activity)

    # After the handler has finished

    async def _finish(self) -> Report:
        """End the lease with the handler's outcome, or report that the lease was lost."""
        if self._state.is_lost:
            self._discard_outcome()
            if self._timeout is not None:
                with suppress(errors.TesseraError):
                    return await self._timeout
            await self._confirm_stop()
            why = self._why_lost or self._ending.why_lost() or "the lease ended while the handler was running"
            return self._report(reports.LOST, why)
        if self._is_cut_off_for_good():  # its lease expires, as after a crash
            return self._report(
                reports.LOST, "the worker stopped before the task ended, and it has no retries"
            )
        outcome = self._outcome()
        try:
            if self._state.rejected_output:
                await self._ending.store_output("stdout", self._state.rejected_output)
            return await self._apply_outcome(outcome)
        except errors.TesseraError as rejection:
            if self._handed_back or await self._ending.was_handed_back():
                return self._report(reports.HANDED_BACK)
            await self._confirm_stop()
            unanswered = isinstance(rejection, TRANSIENT_ERRORS) and not isinstance(outcome, Release)
            why = f"{rejection.code}: {rejection.detail}"
            if isinstance(rejection, errors.StaleLease) and (cause := self._ending.why_lost()):
                why = f"{rejection.code}: {cause}"
            return self._report(reports.LOST, why, result_lost=unanswered)

    def _is_cut_off_for_good(self) -> bool:
        """Return True if a shutdown has interrupted a task that must not run a second time."""
        lease = self.held.lease
        runs_once = lease.max_attempts == 1 and isinstance(lease.crashes, int)
        return runs_once and self._has_started and self._ended.cancelled()

    async def _confirm_stop(self) -> None:
        if not (self._is_abandoned or self._activity.steps):
            await self._ending.confirm_stop()

    def _outcome(self) -> Any:
        """Return the handler's return value or exception, or `Release` if the handler was stopped."""
        if not self._ended.done() or self._ended.cancelled():
            return Release()
        failure = self._ended.exception()
        if failure is None:
            return self._ended.result()
        if isinstance(failure, Unfit):
            self.unfit = failure
        return Release() if isinstance(failure, Unfit | Stopped) else failure

    def _apply_outcome(self, outcome: Any) -> Awaitable[Report]:
        """Return the request that ends the lease in the way that an outcome asks for."""
        match outcome:
            case Release():
                return self._transition(self._ending.release(outcome), reports.RELEASED, outcome)
            case Split([]):
                return self._submit_failure(_SPLIT_TWICE, retry=False)
            case Split(specs):
                return self._transition(self._ending.split(specs), reports.SPLIT)
            case Park(reason, resume_within, input_schema, purpose, subject):
                parking = self._ending.park(
                    reason, resume_within, input_schema, purpose=purpose, subject=subject
                )
                return self._transition(parking, reports.PARKED)
            case Suspend(fields, word, reason):
                sleep = Release(fields["wake_in"] or 0, reason=reason) if word == reports.RELEASED else None
                return self._transition(self._ending.suspend(fields), word, sleep)
            case HandOn():
                return self._hand_on(outcome)
            case errors.StaleLease():  # raised by the handler's own store call or by `Context.check`
                raise outcome
            case BaseException():
                return self._submit_exception(outcome)
            case output:
                return self._submit_success(output)

    async def _transition(self, request: Any, word: str, release: Release | None = None) -> Report:
        """Await `request`, a store call that ends the lease without a result, and return the outcome.

        If the store rejects the call, the attempt fails instead.

        Args:
            request: The pending store call.
            word: The outcome if the call succeeds: "split" (into child tasks), "parked" (waiting for input)
                or "released".
            release: The details to report for a released task.
        """
        try:
            await request
        except (errors.InvalidRequest, errors.ScopeDenied, errors.Forbidden, errors.NotFound) as rejection:
            why = f"the task could not be {word}: {rejection.detail}"
            # Another worker's key may have the permission that this one lacks.
            if word == reports.RELEASED or isinstance(rejection, errors.ScopeDenied | errors.Forbidden):
                return await self._submit_failure(why)
            return await self._submit_invalid(why, "correct the handler")
        return self._report(word, "" if release is None else _describe(release))

    async def _hand_on(self, outcome: HandOn) -> Report:
        try:
            advanced = await self._ending.hand_on(outcome)
        except (errors.InvalidRequest, errors.InvalidState) as rejection:
            why = f"the task could not be {reports.HANDED_ON}: {rejection.detail}"
            return await self._submit_failure(why, retry=False)
        if advanced.receipt is not None:
            return self._report(reports.DONE, receipt=advanced.receipt)
        return self._report(reports.CANCELLED if advanced.state == "cancelled" else reports.HANDED_ON)

    async def _submit_success(self, output: Any) -> Report:
        try:
            receipt = await self._ending.submit(True, output, None)
        except errors.InvalidRequest as rejection:
            return await self._submit_invalid(f"the output was rejected: {rejection.detail}", _OUTPUT_ADVICE)
        if receipt.replayed and receipt.sha256 != self._hash(receipt, output):
            return self._report(reports.HANDED_BACK)
        return self._report(reports.DONE, receipt=receipt, output=output)

    def _submit_invalid(self, why: str, advice: str) -> Awaitable[Report]:
        return self._submit_failure(f"{why}. {_NOT_RETRIED}: {advice}, then run `tessera retry`", retry=False)

    async def _submit_exception(self, error: BaseException) -> Report:
        """Store the traceback of a handler's exception, and then submit the failure."""
        if isinstance(error, Failed):
            why = str(error)
            retry = error.retry
            traced = error.__cause__
        else:
            why = f"{type(error).__name__}: {error}"
            retry = True
            traced = error
        text = ""
        cause = None
        if traced is not None:
            text = failures.format_traceback(traced, self.held.lease.brief)
            why += failures.advice_for(text)
            await self._ending.store_output("traceback", [text])
            cause = await failures.identify_cause(traced, self.held.link.store, self._state.replayed_errors)
        output: Mapping[str, object] = {ERROR_CAUSE: cause} if cause else {}
        if children.caused(error, self.held.lease):
            output = children.blame(output, self._state.handled_children)
        report = await self._submit_failure(why, retry=retry, output=output or None)
        is_shown = traced is not None and failures.is_free_of_secrets(text, self.held.lease.brief)
        return replace(report, traceback=text, exception=traced if is_shown else None)

    async def _submit_failure(self, why: str, *, retry: bool = True, output: Any = None) -> Report:
        error = failures.storable_error(why, self.held.lease.brief)
        receipt = await self._ending.submit(False, output, error, retry=retry)
        if receipt.replayed and receipt.ok:
            return self._report(reports.HANDED_BACK)
        retry_at = await self._ending.retry_at(receipt)
        when = f" and will be retried at {retry_at[11:19]} UTC" if retry_at else ""
        return self._report(
            reports.FAILED, f"the task is now {states.state_word(receipt.state)}{when}; {error}", receipt
        )

    @staticmethod
    def _hash(receipt: Receipt, output: Any) -> str:
        """Compute the hash that `receipt` should have if the store recorded `output`.

        A repeated submit returns the first submit's receipt, so a mismatch means that the store kept an
        earlier, different result.
        """
        text = canonical(encode_with_models(output), "output", OUTPUT_BYTES_MAX)
        return receipt_hash(receipt.task_id, receipt.fencing_token, True, text, None)

    def _discard_outcome(self) -> None:
        """Retrieve and ignore the handler's exception, so that asyncio does not log it as unhandled."""
        if self._ended.done() and not self._ended.cancelled():
            self._ended.exception()

    def _report(
        self,
        word: str,
        why: str = "",
        receipt: Receipt | None = None,
        *,
        result_lost: bool = False,
        output: Any = None,
    ) -> Report:
        seconds = (self._runtime.elapsed_us() - self.held.received_us) / SECOND_US
        return Report(self.held.lease, word, seconds, why, receipt, result_lost, output)


def _describe(release: Release) -> str:
    """Return the log text for giving a task back to its queue: the reason, and any delay or pause."""
    paused = release.resource or "similar tasks"
    parts = (
        release.reason,
        f"continues in {release.delay_seconds:,.1f} s" if release.delay_seconds else "",
        f"paused {paused} for {release.pause_seconds:,.1f} s" if release.pause_seconds else "",
    )
    return "; ".join(filter(None, parts))
