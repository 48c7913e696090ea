"""Run a task function as a worker's handler, until it returns, raises or has to wait."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from tessera.core.errors import TesseraError
from tessera.core.names import CLEANUP_PREFIX
from tessera.durable.context import SyncTaskContext, TaskContext, current
from tessera.durable.costs.charges import charge_unrecorded
from tessera.durable.running.await_guard import report_missed_calls
from tessera.durable.running.dispatch import Dispatcher
from tessera.durable.running.ending import AGAIN, finish, note_error
from tessera.durable.running.execution import Execution, Policy
from tessera.durable.scheduling.loop_hooks import current_run
from tessera.durable.scheduling.scheduler import Scheduler
from tessera.worker import Context
from tessera.worker.activity import Guarded

SAVE_SECONDS: Final = 2.0  # for the results of finished steps, when the worker stops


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
    return worker.lease.attempts > 1 or worker.lease.task_id.startswith(CLEANUP_PREFIX) or policy.is_dry_run


async def _run_on_loop(function: Callable[[TaskContext], Awaitable[Any]], calls: Dispatcher) -> None:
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
        with worker._waiting(scheduler.wake):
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
