"""Run a step and record its outcome, or replay what an earlier attempt recorded.

`context.step(name, function, ...)` creates a `StepCall` and runs it. The class follows that call in order:

1. Identify the call by its place in the task function and by its inputs (`__init__`).
2. Look for its outcome in the task's history (`run`, `_replay_or_run`).
3. If it has one, repeat the step's changes to its inputs, and return or raise what was recorded (`_replay`).
4. Otherwise wait until the step may start, and call its function, with any retries (`_run_tries`).
5. Append the result or the exception to the history (`_record`).
6. Once the store has that entry, return or raise to the task function (`_raise`, `_leave`).

What only some steps use comes last: limits, timeouts, stop requests, streaming and idempotency keys.

A *try* is one call of the step's function, and an *attempt* is one claim of the whole task. A method whose
name ends in `_blocking` does for synchronous task functions what the method above it does for async ones.

Why: docs/decisions/replay.md
"""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, wait
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from types import FunctionType
from typing import Any, Final, NoReturn

import msgspec

from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import StaleLease
from tessera.core.limits import SECOND_US
from tessera.durable.costs import admission, model_calls
from tessera.durable.costs.charges import Meter, charge
from tessera.durable.costs.usage import Reply, RunningStep, passed_on, running_step
from tessera.durable.errors import WORKER_EVENTS, EndOfHistory, Hidden, OverBudget, Skipped, StepStopped, hide
from tessera.durable.history import entries
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Entry, digest
from tessera.durable.inputs import display
from tessera.durable.inputs.changes import Changes
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.options import StepOptions
from tessera.durable.running import recorded_secrets, replay_checks, threads
from tessera.durable.running.dispatch import Dispatcher
from tessera.durable.running.execution import Execution
from tessera.durable.running.interception import interceptor
from tessera.durable.running.step_starts import StepStarts
from tessera.durable.running.step_writes import StepWrites, check_earlier_write
from tessera.durable.scheduling import loop_hooks
from tessera.durable.scheduling.scheduler import Scheduler
from tessera.durable.stored import classes, codec, credentials
from tessera.durable.stored.exceptions import describe_error, rebuild_error, text_of
from tessera.durable.transactions.tracker import immediately
from tessera.durable.validation import values
from tessera.worker import Failed, Stopped, activity, django_db, failures, reports
from tessera.worker.attempt import is_async

# If the history lacks what cancelled a step, a replay waits this much longer for it to happen again.
CANCEL_MARGIN_SECONDS: Final = 1.0
POLL_SECONDS: Final = 0.1  # while a step waits to start
_PREPARE: Final = 0.0  # yielded by `_delays_before_try` in place of a delay, to have `_prepare` called
_NO_INPUTS_YET: Final = Inputs({}, {})
_STREAM_ADVICE: Final = ". To show its chunks as they arrive, pass them to context.emit"


class _Stop(BaseException):
    """Ends the tries of a stoppable step. It never reaches the step's or the task's function."""


class StepCall(Call):
    """One call of `context.step`."""

    _writes: StepWrites | None = None

    # 1. Identify the call

    def __init__(
        self,
        calls: Dispatcher,
        name: str,
        function: partial[Any],
        options: StepOptions,
        inputs: Inputs | None = None,
        state: Mapping[str, object] = {},
    ) -> None:
        """Identify a step. By default, its `inputs` are the function, its arguments and what it captures.

        `state` has further objects that the step may change, by label. They are not compared.
        """
        self._calls = calls
        self._execution = calls.execution
        self._function = function
        self._options = options
        if not isinstance(name, str) or not name:
            message = "a step needs a name: context.step('name', function, *args)"
            self._execution.interrupt(Failed(message, retry=False))
        super().__init__("step", name, inputs or _NO_INPUTS_YET)
        calls.place(self, partial(self._legacy_identity, name))
        self.inputs = inputs or calls.reader.of_step(function, calls.expected_hash(self))
        calls.set_key(self, options.key)
        self._meter = Meter(calls.execution, name)
        self._seconds = 0.0
        self._starts: StepStarts | None = None
        self._columns: dict[str, Any] = {}  # of the current try's row
        outer = running_step.get()
        # Each stoppable step collects its own chunks and those of the steps inside it. The innermost is last.
        own_reply = [Reply([])] if options.stoppable else []
        self._replies: list[Reply] = outer.replies + own_reply if outer else own_reply
        self._uses = () if options.uses and interceptor.get() else options.uses  # a test's clock is stopped
        self._activity = activity.Activity(
            f"step {name!r}", None, options.timeout, calls.execution.worker.activity
        )
        self._changes = Changes(self.inputs, state, calls.reader.run, self._execution.sharing)
        if outer is None:
            self._changes.join(self.branch, function.func)

    def _legacy_identity(self, name: str) -> list[str]:
        """Return what identifies this call in a history of the legacy format."""
        function = self._function
        outer = running_step.get()
        inputs = values.fingerprint([list(function.args), function.keywords])[0]
        target = getattr(function.func, "__name__", type(function.func).__name__)
        return [name, target, inputs, "" if outer is None else outer.key]

    @property
    def code(self) -> object:
        """The instructions and constants of the step's function, if it has any."""
        code = getattr(self._function.func, "__code__", None)
        return code and (code.co_code, code.co_names, code.co_consts)

    def describe_inputs(self) -> str | None:
        """Return the inputs for people to read."""
        surroundings = self.inputs.surroundings
        return display.describe(
            self._function,
            {label: self.inputs.watched[label].value for label in surroundings.captured}
            if surroundings
            else {},
        )

    # 2. Look for its outcome, and replay or run it

    async def run(self) -> Any:
        """Return the recorded result, or run the step. A synchronous function gets its own thread."""
        try:
            return passed_on(await self._replay_or_run())
        except Skipped:
            return None
        except Failed:
            if isinstance(self._execution.interruption, Failed) and (scheduler := self._calls.scheduler()):
                await scheduler.halt(self)
            raise
        except WORKER_EVENTS as error:
            if self._execution.interruption is None:  # the step's own failure
                raise
            raise hide(error) from None
        finally:
            self._leave()

    def run_blocking(self) -> Any:
        """Return the recorded result, or run the step in the calling thread."""
        try:
            return passed_on(self._replay_or_run_blocking())
        except Skipped:
            return None
        finally:
            self._leave()

    async def _replay_or_run(self) -> Any:
        while (entry := await self._calls.outcome(self)) is not None:
            check_earlier_write(self._execution, self)
            recorded_secrets.check(self._execution, self, entry)
            replay_checks.extend_decision(self._execution, self)
            if not replay_checks.repeat_changes(self._execution, self, self._changes, entry):
                inside = _InsideStep(self._execution, self, self._calls.scheduler(), asyncio.current_task())
                with inside, self._running_again(entry):
                    await self._run_tries()
            if not isinstance(entry.event, entries.Abandoned):
                return self._replay(entry)
            await self._replay_cancellation(entry.event)

        # Nothing is recorded, so run the step.
        task = asyncio.current_task()
        scheduler = self._calls.scheduler()
        assert task is not None
        replay_checks.watch_changes(self._execution, self, self._changes)
        self._count_starts()
        self.cancellations = task.cancelling()
        value = None
        error = None
        writes = self._writes = StepWrites.of(self._execution, self, self._function.func, is_async=True)
        with _InsideStep(self._execution, self, scheduler, task):
            try:
                if writes:
                    writes.start()
                value = await (self._until_stopped() if self._options.stoppable else self._run_tries())
                if writes:
                    await writes.finish()
            except (Exception, Hidden, _Stop, asyncio.CancelledError) as raised:
                error = raised
            entry, result = self._record(value, error, was_cancelled=task.cancelling() > self.cancellations)

        # The task function may see the outcome only after the store has it.
        try:
            if scheduler is not None:
                await scheduler.deliver(self, entry)
            else:
                await self._execution.on_loop(self._execution.journal.flush(entry.key))
                self._calls.delivered(self, entry)
        except asyncio.CancelledError as late:
            if scheduler is None or not scheduler.is_reacting:  # or else a replay is cancelled, too
                self._record(None, late, was_cancelled=True)
            raise

        # The inputs may have changed further during that wait.
        recorded = getattr(entry.event, "changes", None)
        if recorded and (changes := self._changes.find()) != recorded:
            secrets = recorded_secrets.in_changes(self, changes) or None
            amended = entries.Amended(entry.key, changes, self._changes.lost or None, secrets)
            self._execution.history.append(amended)
        if scheduler is not None:
            self._execution.sharing.switch(to_function=True)
        if error is not None:
            self._raise(entry, error)
        return result

    def _replay_or_run_blocking(self) -> Any:
        entry = self._calls.outcome_blocking(self)
        if entry is not None:
            check_earlier_write(self._execution, self)
            recorded_secrets.check(self._execution, self, entry)
            replay_checks.extend_decision(self._execution, self)
            if not replay_checks.repeat_changes(self._execution, self, self._changes, entry):
                with self._running_again(entry):
                    self._run_tries_blocking()
            return self._replay(entry)

        # Nothing is recorded, so run the step.
        execution = self._execution
        value = None
        error = None
        replay_checks.watch_changes(self._execution, self, self._changes)
        self._count_starts()
        writes = self._writes = StepWrites.of(execution, self, self._function.func, is_async=False)
        try:
            if writes:
                writes.start()
            value = self._until_stopped_blocking() if self._options.stoppable else self._run_tries_blocking()
            if writes:
                immediately(writes.finish())
        except (Exception, Hidden, _Stop) as raised:
            error = raised
        with execution.history.lock:
            entry, result = self._record(value, error, was_cancelled=False)

        # The task function may see the outcome only after the store has it.
        execution.journal.flush_directly(execution.worker.store)
        if entry.key in execution.journal.unsent:
            execution.blocking(execution.journal.flush(entry.key))
        self._calls.delivered(self, entry)
        if error is not None:
            self._raise(entry, error)
        return result

    # 3. Replay a recorded outcome

    def _running_again(self, entry: Entry) -> AbstractContextManager[object]:
        """Return the context in which a recorded step's function runs only for its changes."""
        if self._execution.policy.is_dry_run:
            self._execution.interrupt(EndOfHistory())
        return nullcontext() if isinstance(entry.event, entries.Returned) else suppress(Exception)

    def _replay(self, entry: Entry) -> Any:
        """Return the recorded result, or raise the recorded exception."""
        execution = self._execution
        event = entry.event
        assert isinstance(event, entries.End)
        if isinstance(event, entries.Stopped):
            raise StepStopped(self.name, self._take_output(entry))
        try:
            if isinstance(event, entries.Returned):
                return self._restore(entry, event)
        except InvalidValue as error:
            execution.changed(f"the recorded result of step {self.name!r} does not fit its type: {error}")
        raise execution.raising(rebuild_error(credentials.reveal(entry.output, event.secrets or ())), entry)

    def _restore(self, entry: Entry, event: entries.Returned) -> Any:
        """Rebuild a result from its JSON and its recorded types."""
        hint = values.return_hint(self._function.func)
        output, types = credentials.reveal([self._take_output(entry), event.types], event.secrets or ())
        if entry.is_legacy:
            return values.from_json(output, classes.legacy_type(types["type"]) if "type" in types else hint)
        return codec.load(output, types, hint)

    def _take_output(self, entry: Entry) -> Any:
        """Return an entry's output and free it, unless the retry of an outer step may need it."""
        output = entry.output
        if running_step.get() is None:
            entry.output = None
        return output

    async def _replay_cancellation(self, event: entries.Abandoned) -> None:
        """Raise the cancellation that ended the step. Return if none comes, so that the step must run."""
        if self.cancellation is not None or not event.was_cancelled:
            raise self.cancellation or asyncio.CancelledError
        if scheduler := self._calls.scheduler():
            scheduler.expire_timeout_of(self)
        with _InsideStep(self._execution, self, scheduler, asyncio.current_task()):
            await asyncio.sleep(event.seconds + CANCEL_MARGIN_SECONDS)
        assert self.end is not None
        is_inner_step = bool(self.identity.outer)
        if not (self._execution.history.is_retryable(self.end) or is_inner_step):
            self._execution.changed(f"step {self.name!r} was cancelled in an earlier attempt, but is not now")
        self._execution.history.withdraw(self.end.bit)

    # 4. Call the step's function

    async def _run_tries(self) -> Any:
        """Call the step's function until it returns or has no retries left."""
        execution = self._execution
        seconds = self._options.timeout
        pause = 0.0
        while True:
            for delay in self._delays_before_try(pause):
                if delay == _PREPARE:
                    await execution.on_loop(self._prepare(self._suspend_callback()))
                else:
                    await asyncio.sleep(delay)
            try:
                with self._one_try(asyncio.current_task()) as function:
                    if seconds is None:
                        return self._meter.count(await _call(function, self._meter))
                    return self._meter.count(await self._call_with_timeout(seconds, function))
            except Exception as error:
                pause = self._retry_pause(error)
            await execution.on_loop(execution.journal.flush())

    def _run_tries_blocking(self, stop: Future[None] | None = None) -> Any:
        execution = self._execution
        seconds = self._options.timeout
        pause = 0.0
        while True:
            for delay in self._delays_before_try(pause):
                if delay == _PREPARE:
                    execution.blocking(self._prepare(self._suspend_callback(), stop))
                else:
                    threading.Event().wait(delay)
                self._check_stop(stop)
            try:
                with self._one_try(threading.current_thread()) as function, loop_hooks.paused():
                    if seconds is None and stop is None:
                        return self._meter.count(threads.completed(function))
                    future = self._meter.thread = threads.in_thread(partial(threads.completed, function))
                    if future not in wait([future, stop or future], seconds, "FIRST_COMPLETED").done:
                        self._check_stop(stop)
                        raise TimeoutError(self._report_timeout())
                    return self._meter.count(future.result())
            except Exception as error:
                pause = self._retry_pause(error)
            execution.blocking(execution.journal.flush())

    def _delays_before_try(self, pause: float) -> Iterator[float]:
        """Yield the seconds to sleep before the step may start, or `_PREPARE` to have `_prepare` called.

        If the worker is stopping or the budget is spent, end the run once the running steps have finished.
        Steps inside those still start.
        """
        execution = self._execution
        worker = self._execution.worker
        while pause > 0 and not execution.must_stop():
            yield min(pause, POLL_SECONDS)
            pause -= POLL_SECONDS
        if self._starts and self.record:
            self._starts.require_try(self.name, self.record.retries, self._options.retries or 0)
        if self._needs_admission or self._starts or not execution.is_ready_for_effect:
            yield _PREPARE
        if execution.must_stop():
            execution.end_early(StaleLease() if worker.lost else Stopped())
            while execution.is_finishing_steps and not worker.lost:
                yield POLL_SECONDS
            assert execution.interruption is not None
            execution.interrupt(execution.interruption)

    async def _prepare(self, suspend: Callable[[], object], stop: Future[None] | None = None) -> None:
        """Save what has led to the step, and wait until its budget and its limits let it start."""
        execution = self._execution
        uses = self._uses
        meter = self._meter
        await execution.prepare_effect()
        if self._needs_admission:
            meter.permit = execution.journal.new_key() if uses else None
            request = admission.Request(self, uses, meter.permit, self._options.ignore_budget, suspend, stop)
            if await admission.admit(execution, request) and uses:
                meter.follow()
        if self._starts and not execution.must_stop():
            await self._starts.announce()

    def _count_starts(self) -> None:
        """Let crashes use up the `retries` of a step. One inside another step starts again with that."""
        if self._options.retries is not None and not self.identity.outer:
            self._starts = StepStarts(self._execution, self.identity.key)

    @contextmanager
    def _one_try(self, runner: threading.Thread | asyncio.Task[Any] | None) -> Iterator[partial[Any]]:
        """Context manager that yields the function to call, and measures the call."""
        execution = self._execution
        key = self.identity.key
        test = interceptor.get()
        execution.begin_try(self)
        self._activity.runner = runner
        meter = self._meter
        meter.is_open = True
        self._activity.abandon = meter.abandon
        meter.usage.inputs = self.inputs.watched
        execution.worker.activity.steps.append(self._activity)
        emit = partial(self._emit, meter)
        step = RunningStep(
            key, self.name, self._idempotency_key, meter.usage, emit, execution.history, self._replies
        )
        model_calls.preload_prices()
        if running_step.get() is None:  # an outer step may rely on its session
            django_db.release()
        records_inputs = self._options.record_inputs
        if records_inputs is None:
            records_inputs = execution.policy.records_inputs
        if records_inputs and (text := self.describe_inputs()):
            self._columns["input"] = text
        step_token = running_step.set(step)
        activity_token = activity.current.set(self._activity)
        start_us = execution.elapsed_us()
        try:
            with _span(self.name):
                yield self._function if test is None else test.step_function(self.name, self._function)
        except BaseException as error:
            meter.count(None, error)
            raise
        finally:
            running_step.reset(step_token)
            activity.current.reset(activity_token)
            execution.worker.activity.steps.remove(self._activity)
            self._seconds = (execution.elapsed_us() - start_us) / SECOND_US
            if running_step.get() is None:
                django_db.release()

    def _retry_pause(self, error: Exception) -> float:
        """Record a failure and return the seconds until the step's next try. Raise it if there is none."""
        execution = self._execution
        options = self._options
        assert self.record is not None
        used = self.record.retries + (self._starts.lost if self._starts else 0)
        has_retries = used < (options.retries or 0) and not self._is_stopped
        if not (self._is_own_failure(error) and has_retries and options.is_retryable(error)):
            raise error
        self._append(entries.Retried(self.identity), None, error)
        execution.history.withdraw_failures_inside(self.identity.key)
        if interceptor.get():  # a test does not wait
            return 0
        return options.pause(self.record.retries, error, execution.held.link.runtime)

    def _is_own_failure(self, error: BaseException) -> bool:
        """Return True unless the interruption of the run may have caused the step's exception."""
        cause = self._execution.interruption
        return cause is None or (
            isinstance(cause, Stopped | OverBudget)
            and not isinstance(error, Stopped | Hidden | asyncio.CancelledError)
        )

    # 5. Record the outcome

    def _record(self, value: Any, error: BaseException | None, was_cancelled: bool) -> tuple[Entry, Any]:
        """Append the step's outcome. Return the entry, and the result as every replay will see it."""
        execution = self._execution
        call = self.identity
        is_cancelled = isinstance(error, asyncio.CancelledError)
        if error is not None and (execution.is_over or not self._is_own_failure(error)):
            raise error
        changes = self._changes.find()
        if isinstance(error, _Stop):
            return self._append(entries.Stopped(call, was_cancelled, changes), self._close_reply()), None
        if is_cancelled:
            event = entries.Abandoned(call, was_cancelled, changes, seconds=execution.run_seconds())
            return self._append(event, None, error), None
        if error is not None:
            is_final = self._options.retries is not None or isinstance(error, self._options.no_retry)
            failure = entries.Raised(call, was_cancelled, changes, is_final)
            place = failures.place_of(error, self.run_state.lifetimes.package)
            description = recorded_secrets.conceal(self, failure, describe_error(error) | {"place": place})
            return self._append(failure, description, error), None
        if self._writes and (problem := self._writes.reject()):
            self._append(entries.Retried(call), None, problem)
            execution.interrupt(problem)
        try:
            output, types, result = codec.dump(value, values.return_hint(self._function.func))
        except InvalidValue as invalid:
            self._append(entries.Retried(call), None, invalid)
            advice = _STREAM_ADVICE if hasattr(value, "__anext__") or hasattr(value, "__next__") else ""
            message = f"the result of step {self.name!r} cannot be recorded: {invalid}{advice}"
            execution.interrupt(Failed(message, retry=False))
        returned = entries.Returned(call, was_cancelled, changes)
        output, returned.types = recorded_secrets.conceal(self, returned, [output, types])
        entry = self._append(returned, output)
        self._take_output(entry)
        return entry, result

    def _disclosed(self) -> str:
        """Return the step's inputs as they are stored for people to read, and its function's literals."""
        code = getattr(self._function.func, "__code__", None)
        return f"{self._columns.get('input') or ''} {code and code.co_consts}"

    def _append(self, event: entries.Outcome, output: Any, error: BaseException | None = None) -> Entry:
        """Append a try's entry with its duration and costs, and end or reset its stream."""
        if self._starts:
            self._starts.note_outcome()
        if isinstance(event, entries.End):
            self._changes.describe(event, self._disclosed)
            event.secrets = (event.secrets or {}) | recorded_secrets.in_changes(self, event.changes) or None
            event.call.check = self._changes.check(has_key=bool(self.explicit))
        *other_costs, own_cost = self._meter.close() or [{}]  # a row has only one model
        event.responses = self._meter.usage.responses.copy() or None
        columns = {"kind": "step", "duration_seconds": self._seconds, **own_cost, **self._columns}
        self._columns = {}
        self._meter = Meter(self._execution, self.name)
        if error is not None:
            text = f"{type(error).__name__}: {text_of(error)}"
            columns["error"] = failures.storable_error(text, self._execution.held.lease.brief)
        if error is not None and not self._is_stopped:
            self._withdraw_chunks()
        elif self.identity.key in self._execution.history.streamed:
            step = self._execution.stream_id(self.identity.key)
            columns["stream_end"] = {
                "step": step,
                "stopped": self._is_stopped or isinstance(event, entries.Stopped),
            }
        for row in other_costs:
            self._execution.journal.add({"key": self._execution.journal.new_key(), "name": "cost", **row})
        return self._execution.history.append(event, self.name, output, **columns)

    # 6. Return to the task function

    def _raise(self, entry: Entry, error: BaseException) -> NoReturn:
        """Raise the exception of a step that has just failed or been stopped."""
        if isinstance(error, _Stop):
            raise StepStopped(self.name, self._take_output(entry))
        raise self._execution.raising(error, entry)

    def _leave(self) -> None:
        """Charge a try that has no recorded outcome. A suspended task keeps its place in a limit's line."""
        self._execution.end_step(self)
        self._changes.leave()
        if self._writes:
            self._writes.leave()
        passed_on(sys.exception())
        if self._meter.is_open or (self._meter.permit and not self._execution.is_refusing):
            charge(self._execution, self._meter.close())

    # Budgets and limits

    @property
    def _needs_admission(self) -> bool:
        return (self._execution.may_have_budget and not self._options.ignore_budget) or bool(self._uses)

    def _suspend_callback(self) -> Callable[[], object]:
        """Return a function that suspends the task if it has nothing to do but wait for limits."""
        calls = self._calls
        execution = self._execution
        loop = asyncio._get_running_loop()
        if loop and self in execution.running and (scheduler := calls.scheduler()):
            return partial(loop.call_soon_threadsafe, scheduler.wake)

        def suspend() -> None:
            others = (other_loop for other_loop in [*calls.schedulers] if other_loop is not loop)
            if not (execution.interruption or any(other_loop.is_running() for other_loop in others)):
                calls.waits.suspended = list(calls.waits.all)
                execution.suspend_for_limit()

        return suspend

    # Timeouts

    async def _call_with_timeout(self, seconds: float, function: partial[Any]) -> Any:
        """Call the step's function. After `seconds`, cancel it and raise `TimeoutError`."""
        loop = asyncio.get_running_loop()
        step = self._activity
        worker = self._execution.worker
        message = ""
        alarm: asyncio.TimerHandle

        def expire() -> None:
            nonlocal alarm, message
            if message:  # the step has ignored its cancellation
                worker.loop.call_soon_threadsafe(worker._attempt.fail_with_timeout, message)
            elif step.delayed_seconds:
                alarm = loop.call_later(step.delayed_seconds, expire)
                step.delayed_seconds = 0.0
            else:
                alarm = loop.call_later(activity.CLEANUP_SECONDS, expire)
                message = self._report_timeout()
                timeout.reschedule(loop.time())

        alarm = loop.call_later(seconds, expire)
        try:
            async with asyncio.timeout(None) as timeout:
                return await _call(function, self._meter)
        except (TimeoutError, asyncio.CancelledError) as error:
            # Before Python 3.11.3, a timeout during a clean-up raises `CancelledError`.
            if (
                timeout.expired()
                and (task := asyncio.current_task())
                and task.cancelling() <= self.cancellations
            ):
                raise TimeoutError(message) from error
            raise
        finally:
            alarm.cancel()

    def _report_timeout(self) -> str:
        """Log where the step has timed out, and return the error message."""
        lease = self._execution.held.lease
        message = f"step {self.name!r} did not finish within {self._options.timeout:g} s"
        reports.log.warning("%s (%s): timed out: %s", lease.task_id, lease.kind, self._activity.position())
        self._activity.abandon_threads()
        return message

    # Stop requests

    async def _until_stopped(self) -> Any:
        """Run the step's tries, and cancel them if a stop comes first."""
        execution = self._execution
        task = asyncio.current_task()
        assert task is not None
        if await execution.on_loop(execution.stops.is_requested()):
            raise _Stop
        stop = asyncio.wrap_future(execution.submit(execution.stops.wait()))
        reply = self._replies[-1]

        def cancel(_: object) -> None:
            if not (stop.cancelled() or stop.exception()) and is_running:
                reply.is_stopped = task.cancel()

        is_running = True
        stop.add_done_callback(cancel)
        try:
            return await self._run_tries()
        except (Exception, asyncio.CancelledError):  # a client may turn the cancellation into its own error
            if reply.is_stopped and task.cancelling() == self.cancellations + 1:
                raise _Stop from None
            raise
        finally:
            is_running = False
            stop.cancel()
            if reply.is_stopped:
                task.uncancel()

    def _until_stopped_blocking(self) -> Any:
        execution = self._execution
        if execution.blocking(execution.stops.is_requested()):
            raise _Stop
        stop = execution.submit(execution.stops.wait())
        try:
            return self._run_tries_blocking(stop)
        finally:
            stop.cancel()

    def _check_stop(self, stop: Future[None] | None) -> None:
        """Raise `_Stop` if `Handle.stop` was called, which resolves the future `stop`."""
        if stop and stop.done():
            with self._execution.interrupting():
                stop.result()
            self._replies[-1].is_stopped = True
            raise _Stop

    @property
    def _is_stopped(self) -> bool:
        """True if a stop is ending this step, or one around it."""
        return any(reply.is_stopped for reply in self._replies)

    def _close_reply(self) -> list[Any]:
        """Return a stopped step's chunks. End the inner steps in its thread, which a replay would reset."""
        reply = self._replies[-1]
        history = self._execution.history
        with history.lock:
            reply.is_recorded = True
            for key in sorted({key for key, _ in reply.chunks} - {self.identity.key}):
                inner = history.records[key]
                if inner.end is None:
                    end = {"step": self._execution.stream_id(key), "stopped": True}
                    history.append(entries.Abandoned(inner.identity), inner.name, stream_end=end)
            return [msgspec.json.decode(chunk) for _, chunk in reply.chunks]

    # Streaming

    def _emit(self, meter: Meter, chunk: bytes) -> None:
        """Stream a chunk, or stop a thread whose result is no longer wanted."""
        meter.has_emitted = True
        if meter.is_abandoned or meter.was_interrupted:
            raise asyncio.CancelledError
        if self._execution.worker.lost and asyncio._get_running_loop() is not self._execution.worker.loop:
            self._execution.interrupt(StaleLease())
        with self._execution.history.lock:  # so that a stop records exactly the chunks in the stream
            if any(reply.is_recorded for reply in self._replies):
                raise asyncio.CancelledError
            if meter.is_open and not meter.is_abandoned:
                self._execution.emit(self.identity.key, self.name, chunk)
                for reply in self._replies:
                    reply.chunks.append((self.identity.key, chunk))

    def _withdraw_chunks(self) -> None:
        """Withdraw the chunks of a failed try."""
        with self._execution.history.lock:
            self._execution.emit(self.identity.key, self.name, None)
            for reply in self._replies:
                reply.chunks = [(key, chunk) for key, chunk in reply.chunks if key != self.identity.key]

    # Idempotency keys

    def _idempotency_key(self) -> str:
        """Return the step's idempotency key, which derives from its arguments.

        If the step has other inputs too, record them now. After a crash, a call that has captured other data
        would otherwise take the key.
        """
        execution = self._execution
        record = self.record
        call = self.identity
        if record and not record.start and self.inputs.surroundings:
            call.check = self._changes.check(has_key=bool(self.explicit))
            entry = execution.history.append(entries.Started(call), self.name)
            execution.journal.flush_directly(execution.worker.store, only=entry.key)
        return digest(execution.journal.scope, call.key)


class _InsideStep:
    """Context manager during which an asyncio task runs a step's code, so that the run is not suspended."""

    def __init__(
        self, execution: Execution, call: Call, scheduler: Scheduler | None, task: asyncio.Task[Any] | None
    ) -> None:
        self._execution = execution
        self._call = call
        self._scheduler = scheduler
        self._task = task

    def __enter__(self) -> None:
        if self._scheduler is not None:
            self._execution.enter_step(self._call, self._task)
            self._token = loop_hooks.current_run.set(None)

    def __exit__(self, *_: object) -> None:
        if self._scheduler is not None:
            loop_hooks.current_run.reset(self._token)
            self._execution.leave_step(self._call)
            if not self._scheduler.is_sequential or self._execution.interruption:
                self._scheduler.wake()


def _span(name: str) -> AbstractContextManager[object]:
    """Return the step's OpenTelemetry span, if the application traces."""
    spans = sys.modules.get("tessera.worker.otel_spans")  # the worker imports it if the application traces
    return getattr(spans, "step_span", nullcontext)(name)


async def _call(function: partial[Any], meter: Meter) -> Any:
    """Await a step's function. A synchronous one runs in its own thread."""
    if type(function.func) is FunctionType and function.func.__code__.co_flags & inspect.CO_COROUTINE:
        return await function()
    if is_async(inspect.unwrap(function.func)):
        value = function()
    else:
        meter.thread = threads.in_thread(function)
        value = await threads.from_thread(meter.thread)
        meter.thread = None
    if step := activity.current.get():
        step.runner = asyncio.current_task()
    return await value if inspect.isawaitable(value) else value
