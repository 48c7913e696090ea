"""Run a task function as a worker's handler, until it returns, raises or has to wait."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from tessera.core.errors import TaskFailed, TesseraError
from tessera.durable.context import SyncTaskContext, TaskContext, current
from tessera.durable.errors import ApprovalTimeout
from tessera.durable.execution import Execution, Suspended
from tessera.durable.replay import current_branch
from tessera.durable.waits import Pending, Waits
from tessera.worker.context import Context
from tessera.worker.outcomes import Failed

# A result reaches the code that awaits it within a few iterations of the event loop, even through nested
# `gather` calls. Suspending too early is harmless, because the replay continues from there.
IDLE_ITERATIONS: Final = 20
_REPLAY_NOTE: Final = (
    "This attempt ran no step: it reused recorded results. If one of them causes the error, such as a "
    "model's invalid answer, every retry fails too. To discard them: tessera retry {} --from-scratch"
)


async def run_async(
    function: Callable[[TaskContext], Awaitable[Any]], worker: Context, *, rerun_changed: bool = False
) -> Any:
    """Run an async task function and return its result.

    If the function has to wait, return the instruction for the worker instead: `Split` (wait for child
    tasks), `Park` (wait for input) or `Release` (sleep).
    """
    execution = Execution(worker, rerun_changed=rerun_changed)
    waits = Waits(execution)
    context = TaskContext(execution, waits)
    idle = execution.when_idle = asyncio.Event()

    async def call() -> Any:
        current.set(context)
        try:
            return await function(context)
        finally:
            idle.set()

    main = execution.replay.main_branch = asyncio.create_task(call())
    try:
        pending = await _until_blocked(main, execution, waits)
        execution.is_over = True
        main.cancel()
        await asyncio.wait([main])
        while execution.busy:  # `gather` leaves the siblings of a failed step running, and they are paid for
            idle.clear()
            await idle.wait()
    except asyncio.CancelledError:  # the lease is lost, or the worker is stopping
        execution.is_over = True
        main.cancel()
        with suppress(Exception, asyncio.CancelledError):
            await main
        raise
    finally:
        for future in waits.blocked:  # of branches that outlive the function
            future.cancel()
    error = RuntimeError("the task function raised CancelledError") if main.cancelled() else main.exception()
    result = main.result() if error is None else None
    return _returned(*await _finish(execution, waits, pending, result, error))


async def _until_blocked(main: asyncio.Task[Any], execution: Execution, waits: Waits) -> list[Pending]:
    """Wait until the task function ends or has nothing to do but wait.

    Return the sleeps, approvals and child tasks that it is waiting for, or an empty list if it has ended.
    """
    assert execution.when_idle is not None
    while not main.done():
        await execution.when_idle.wait()
        execution.when_idle.clear()
        for _ in range(IDLE_ITERATIONS):
            if not waits.pending or execution.busy or execution.when_idle.is_set() or main.done():
                break
            await asyncio.sleep(0)
        else:
            return list(waits.pending.values())
    return []


def run_sync(
    function: Callable[[SyncTaskContext], Any], worker: Context, *, rerun_changed: bool = False
) -> Any:
    """Run a synchronous task function and return its result.

    If the function has to wait, return `Split` (wait for child tasks), `Park` (wait for input) or `Release`
    (sleep) instead. The worker then suspends the task.
    """
    execution = Execution(worker, rerun_changed=rerun_changed)
    waits = Waits(execution)
    context = SyncTaskContext(execution, waits)
    execution.replay.main_branch = current_branch()
    token, result, error = current.set(context), None, None
    try:
        result = function(context)
    except BaseException as raised:  # raised again by `_finish`, unless the function is waiting
        error = raised
    finally:
        current.reset(token)
        execution.is_over = True
    if not (execution.number or execution.deferred or execution.interruption or error):
        return result
    finishing = _finish(execution, waits, list(waits.pending.values()), result, error)
    return _returned(*asyncio.run_coroutine_threadsafe(finishing, worker.loop).result())


async def _finish(
    execution: Execution, waits: Waits, pending: list[Pending], result: Any, error: BaseException | None
) -> tuple[Any, BaseException | None]:
    """Save the run's unsaved step records, and return its final `(result, exception)`.

    `pending` lists the sleeps, approvals and child tasks that the function is waiting for. If there are any,
    the result is a `Split`, `Park` or `Release`, which makes the worker suspend the task.
    """
    if execution.interruption is not None and not isinstance(execution.interruption, Suspended):
        error = execution.interruption
    elif pending:
        result, error = waits.outcome(pending), None
    await execution.turns.close()
    if error is None:
        await execution.record(execution.failures.unrecorded())
    else:
        withdrawn = waits.withdrawn(error) + execution.failures.withdrawn(error)
        only_replayed = 0 < execution.latest_result < execution.number and not withdrawn
        if only_replayed and not isinstance(error, Failed | TaskFailed):
            error.add_note(_REPLAY_NOTE.format(execution.held.lease.task_id))
        with suppress(TesseraError):  # the function's own error is more useful
            await execution.record(withdrawn)
    await execution.journal.close()
    return result, error


def _returned(result: Any, error: BaseException | None) -> Any:
    if isinstance(error, TaskFailed | ApprovalTimeout):  # a retry would only replay it
        summary = "; ".join([*getattr(error, "__notes__", ()), f"{type(error).__name__}: {error}"])
        raise Failed(summary, retry=False) from error
    if error is not None:
        raise error
    return result
