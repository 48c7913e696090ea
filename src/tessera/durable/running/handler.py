"""The worker's handler for an `@app.task` function.

`TaskHandler` validates the task's input, and decides whether an exception leads to a retry. `run_async` and
`run_sync` run the function until it returns, raises or has to wait.

The input is the lease's `brief`. With `may_leave`, a task whose input seems to be meant for a newer version
of the function can be left to another worker; see `deploying/signatures.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from tessera import models
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import StaleLease, TaskFailed, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.names import CLEANUP_PREFIX
from tessera.core.runtime import Runtime
from tessera.durable.context import SyncTaskContext, TaskContext, current
from tessera.durable.costs.charges import charge_unrecorded
from tessera.durable.costs.rate_limits import Limit, after_repeats, leaves, release_for
from tessera.durable.declaration import Declaration
from tessera.durable.deploying.signatures import Signature, UnfamiliarInput, refuse_misread
from tessera.durable.errors import ApprovalTimeout, MessageTimeout
from tessera.durable.history.entries import RESULT, Continued
from tessera.durable.history.journal import Journal
from tessera.durable.history.log import History
from tessera.durable.running.await_guard import report_missed_calls
from tessera.durable.running.dispatch import Dispatcher
from tessera.durable.running.ending import AGAIN, CLEANED_UP, finish, note_error
from tessera.durable.running.execution import Execution, Policy
from tessera.durable.running.interception import interceptor
from tessera.durable.scheduling.loop_hooks import current_run
from tessera.durable.scheduling.scheduler import Scheduler
from tessera.durable.stored import results
from tessera.durable.transactions import tracker
from tessera.worker import Context, Failed, Park, Release, Split, Stopped, Unfit
from tessera.worker.activity import Guarded
from tessera.worker.outcomes import Suspend

SAVE_SECONDS: Final = 2.0  # for the results of finished steps, when the worker stops
_NO_ATTEMPTS: Final = Release(reason="a crash has used its last attempt")  # the next claim fails the task


class TaskHandler:
    """Runs one task function. Register `handle` with a worker."""

    def __init__(
        self, task: Declaration, limits: Collection[Limit], runtime: Runtime, signature: Signature
    ) -> None:
        """Create a handler for the declared `task`."""
        tracker.add_listeners()
        self._task = task
        self._limits = limits
        self._runtime = runtime
        self._signature = signature
        self.handle = self._handle_async if task.parameters.is_async else self._handle_sync

    def policy(self, lease: models.Lease) -> Policy:
        """Return how to run the task function under a lease."""
        task = self._task
        parameters = self._task.parameters
        will_retry = partial(self._will_retry, lease)
        return Policy(
            task.on_change,
            will_retry,
            task.function,
            parameters.encode,
            parameters.takes_context,
            budget=task.budget,
            records_inputs=task.records_inputs,
        )

    def call(self, context: TaskContext | SyncTaskContext, *, may_leave: bool = False) -> Any:
        """Call the task function with its current arguments. Raise `Failed` if they are invalid.

        With `may_leave`, raise `UnfamiliarInput` instead, also if they have unknown fields.
        """
        continuation = context._execution.history.continuation
        test = interceptor.get()
        call = self._task.parameters.call if test is None else partial(test.call_task, self._task)
        if continuation is not None and isinstance(continuation.event, Continued):
            brief = continuation.output
            layout = continuation.event.layout
        else:
            brief = _copy(context.lease.brief)
            layout = context.lease.layout or None
        try:
            arguments = self._task.parameters.arguments(brief, layout)
            ignored = self._signature.ignored(brief, arguments)
            if ignored and not may_leave:
                refuse_misread(brief, arguments, ignored)
        except InvalidValue as error:
            if may_leave:
                context._execution.interrupt(UnfamiliarInput(error))
            raise Failed(f"invalid arguments for {self._task.name}: {error}", retry=False) from None
        if ignored and may_leave:
            context._execution.interrupt(UnfamiliarInput(ignored))
        return call(arguments, context)

    def _run(self, histories: list[History], may_leave: bool, context: TaskContext | SyncTaskContext) -> Any:
        """Call the task function, and add the history of this run to `histories`."""
        histories.append(context._execution.history)
        return self.call(context, may_leave=may_leave)

    async def _handle_async(self, lease: models.Lease, context: Context, may_leave: bool = True) -> Any:
        if _is_exhausted(lease):
            return _NO_ATTEMPTS
        histories: list[History] = []
        try:
            result = await run_async(partial(self._run, histories, may_leave), context, self.policy(lease))
        except Exception as error:
            result = self._after_error(context.lease, error, histories)
        if isinstance(result, UnfamiliarInput):
            release = await asyncio.to_thread(self._signature.release, lease, *result.args)
            return release or await self._handle_async(lease, context, may_leave=False)
        output, exact = self._output(result)
        if exact is not None:
            await _save_exact(context, exact)
        return output

    def _handle_sync(self, lease: models.Lease, context: Context, may_leave: bool = True) -> Any:
        if _is_exhausted(lease):
            return _NO_ATTEMPTS
        histories: list[History] = []
        try:
            result = run_sync(partial(self._run, histories, may_leave), context, self.policy(lease))
        except Exception as error:
            result = self._after_error(context.lease, error, histories)
        if isinstance(result, UnfamiliarInput):
            release = self._signature.release(lease, *result.args)
            return release or self._handle_sync(lease, context, may_leave=False)
        output, exact = self._output(result)
        if exact is not None:
            asyncio.run_coroutine_threadsafe(_save_exact(context, exact), context.loop).result()
        return output

    def _will_retry(self, lease: models.Lease, error: BaseException, failures: float) -> bool:
        has_attempts = failures + 1 < (lease.max_attempts or 0)
        return self._release_for(error) is not None or (has_attempts and not self._final_causes(error))

    def _release_for(self, error: BaseException) -> Release | None:
        """Return how to pause the task if `error` is a rate limit error, or else None."""
        uses = self._task.fields.get("uses", ())
        now_seconds = self._runtime.now_us() / SECOND_US
        return None if _is_final(error) else release_for(error, self._limits, uses, now_seconds)

    def _final_causes(self, error: BaseException) -> list[BaseException]:
        """Return the exceptions in `error` that rule out another attempt."""
        # The first three need a person.
        never_retried = (TaskFailed, ApprovalTimeout, MessageTimeout, *self._task.no_retry)
        return [leaf for leaf in leaves(error) if isinstance(leaf, never_retried) or _is_final(leaf)]

    def _after_error(
        self, lease: models.Lease, error: Exception, histories: list[History]
    ) -> Release | UnfamiliarInput:
        """Decide what happens to the task after its function raised `error`.

        For a rate limit error, return a `Release`, which puts the task back without counting a failure. Raise
        `Failed` if the error is not retryable. Return an `UnfamiliarInput` for the caller to handle, and
        raise any other error again.
        """
        if isinstance(error, UnfamiliarInput):
            return error
        if isinstance(error, Stopped | Unfit | StaleLease) or _is_final(error):
            raise error
        release = self._release_for(error)
        if release is not None:
            if histories and histories[-1].entries:  # the lease's attempts also count sleeps and other waits
                return after_repeats(release, histories[-1].fruitless_attempts)
            return after_repeats(release, lease.attempts - lease.failures - lease.parks)
        final = self._final_causes(error)
        if not final:
            raise error
        shown = final[0]
        text = str(shown) if isinstance(shown, Failed) else f"{type(shown).__name__}: {shown}"
        raise Failed(text, retry=False) from error

    def _output(self, result: Any) -> tuple[Any, Any]:
        """Return what to submit for a result, and its exact copy if that must be stored too."""
        if isinstance(result, Suspend | Split | Park | Release):
            return result, None
        try:
            return (None, None) if result is CLEANED_UP else results.pack(self._task.parameters, result)
        except InvalidValue as error:
            raise Failed(
                f"invalid result of {self._task.name}: {error}. The task is not retried: correct the "
                "function or its return type, then run `tessera retry`",
                retry=False,
            ) from None


def _is_exhausted(lease: models.Lease) -> bool:
    """Return True if this worker got the task only because it has the name of the one that crashed."""
    return isinstance(lease.crashes, int) and lease.failures + lease.crashes >= (lease.max_attempts or 0)


async def _save_exact(context: Context, exact: Any) -> None:
    """Store what the task's canonical JSON output cannot express, as the task's last step."""
    journal = Journal(context.held_lease)
    lease = context.lease
    key = f"{RESULT}{lease.claimed_at}:{journal.new_key()}"  # sorts after those of earlier attempts
    journal.add({"key": key, "name": "result", "kind": "internal", "output": exact})
    await journal.flush()


def _copy(brief: Any) -> Any:
    """Copy a task's input. The function may change its arguments, and can run twice under one lease."""
    return msgspec.json.decode(msgspec.json.encode(brief))


def _is_final(error: BaseException) -> bool:
    return isinstance(error, Failed) and not error.retry


async def run_async(
    function: Callable[[TaskContext], Awaitable[Any]], worker: Context, policy: Policy
) -> Any:
    """Run an async task function, and return its result, or a `Suspend` if it has to wait."""
    preloads = _may_have_history(worker, policy)
    while True:
        calls = Dispatcher(Execution(worker, policy), function)
        if preloads:
            await calls.preload()
        try:
            await _run_on_loop(function, calls)
            report_missed_calls(calls)
            outcome = _unwrap(*await finish(calls))
            if outcome is not AGAIN:
                return outcome
        finally:
            charge_unrecorded(calls.execution)
        worker.check()
        preloads = True


def run_sync(function: Callable[[SyncTaskContext], Any], worker: Context, policy: Policy) -> Any:
    """Run a synchronous task function, and return its result, or a `Suspend` if it has to wait."""
    preloads = _may_have_history(worker, policy)
    while True:
        execution = Execution(worker, policy)
        calls = Dispatcher(execution, function)
        if preloads:
            execution.submit(calls.preload()).result()
        _run_in_thread(function, calls)
        report_missed_calls(calls)
        if calls.is_plain:
            return _unwrap(execution.result, execution.error)
        try:
            outcome = _unwrap(*execution.submit(finish(calls)).result())
            if outcome is not AGAIN:
                return outcome
        finally:
            charge_unrecorded(execution)
        worker.check()
        preloads = True


def _may_have_history(worker: Context, policy: Policy) -> bool:
    lease = worker.lease
    is_continued = lease.attempts > 1 or lease.is_requeued is True or lease.task_id.startswith(CLEANUP_PREFIX)
    return is_continued or policy.is_dry_run


async def _run_on_loop(function: Callable[[TaskContext], Awaitable[Any]], calls: Dispatcher) -> None:
    """Run an async task function in its own asyncio task, until its scheduler ends the run."""
    execution = calls.execution
    worker = calls.execution.worker

    async def task_function() -> None:
        context = TaskContext(calls)
        current.set(context)
        current_run.set(execution)
        try:
            execution.note_returned(await function(context))
        except (KeyboardInterrupt, GeneratorExit):
            raise
        except BaseException as error:  # raised again once the run has ended
            note_error(execution, error)

    # Not through the loop's task factory, which may start it eagerly.
    main = worker.activity.runner = asyncio.Task(Guarded(task_function(), worker.activity))
    scheduler = calls.schedulers[main.get_loop()] = Scheduler(execution, calls.waits, calls.open, main)
    try:
        with worker._attempt.waiting(scheduler.wake):
            await scheduler.ended
    except asyncio.CancelledError:  # the lease is lost, or the worker is stopping
        for task in await _unwind(calls, scheduler, main):
            task.cancel()
        with suppress(TesseraError, TimeoutError):
            async with asyncio.timeout(SAVE_SECONDS):
                if not execution.policy.is_dry_run:
                    await execution.journal.flush()
        raise
    if requests := await _unwind(calls, scheduler, main):
        await asyncio.wait(requests)


async def _unwind(
    calls: Dispatcher, scheduler: Scheduler, main: asyncio.Task[None]
) -> list[asyncio.Task[Any]]:
    """Cancel what is left of the function, and return the store requests that are still in progress."""
    calls.execution.close()
    calls.unfinished = scheduler.blocked
    is_waiting = main.cancel()
    for task in filter(None, calls.execution.running.values()):
        task.cancel()
    requests = scheduler.close()
    calls.schedulers.clear()
    try:
        if is_waiting:
            calls.execution.stalls.watch_exit()
            await asyncio.wait([main])
    finally:
        calls.execution.stalls.close()
        scheduler.stop_observing()
    return requests


def _run_in_thread(function: Callable[[SyncTaskContext], Any], calls: Dispatcher) -> None:
    execution = calls.execution
    context = SyncTaskContext(calls)
    tokens = current.set(context), current_run.set(execution)
    try:
        execution.note_returned(function(context))
    except BaseException as error:  # raised again once the run has ended
        note_error(execution, error)
    finally:
        current.reset(tokens[0])
        current_run.reset(tokens[1])
        execution.close()
        execution.stalls.close()
        for scheduler in calls.schedulers.values():
            scheduler.stop_observing()
            scheduler.close()


def _unwrap(result: Any, error: BaseException | None) -> Any:
    if error is not None:
        raise error
    return result
