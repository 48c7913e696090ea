"""Hold a step back until its workflow's budget and its provider's limits let it start."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from tessera import models
from tessera.core.errors import InvalidRequest
from tessera.durable.costs.usage import running_step
from tessera.durable.errors import OverBudget
from tessera.durable.history.calls import Call
from tessera.durable.running.execution import Execution, Line

POLL_SECONDS_MIN: Final = 0.02
POLL_SECONDS_MAX: Final = 0.5
BUDGET_POLL_SECONDS: Final = 1.0


async def admit(
    execution: Execution, call: Call, uses: Sequence[str], permit: str | None, rest: Callable[[], object]
) -> bool:
    """Return True when a step may start, or False when its run is ending. Call this on the worker's loop.

    If the budget is spent, the run ends with `OverBudget`. During a long wait for a limit, `rest` is called
    to suspend the task. A step inside another step keeps its worker in both cases, because the outer step
    would have to run again. It never waits for a label's budget, which would block other tenants.
    """
    line = execution.lines.setdefault(tuple(uses), Line()) if uses else Line()
    line.calls.add(call)
    try:
        while (verdict := await _take_turn(execution, line, uses, permit, rest)) and verdict.is_over_budget:
            if running_step.get() is None:
                execution.interruption = execution.interruption or OverBudget()
                return False
            execution.worker.progress("waiting for more budget")
            await asyncio.sleep(BUDGET_POLL_SECONDS)
        return verdict is not None
    finally:
        line.calls.remove(call)


async def _take_turn(
    execution: Execution, line: Line, uses: Sequence[str], permit: str | None, rest: Callable[[], object]
) -> models.StepAdmission | None:
    """Ask until the step may start or the budget is spent. Return None if the run ends first."""
    held, pause, entries = execution.held, POLL_SECONDS_MIN, execution.history.entries
    clock = asyncio.get_running_loop().time  # a test's fake clock would not advance while the step sleeps
    nested = bool(held.lease.labels and running_step.get())  # an older service has neither field
    ask = partial(held.link.store.start_step, held.lease.task_id, uses=uses, permit=permit, nested=nested)

    async def join(token: int) -> models.StepAdmission:
        with suppress(InvalidRequest):  # an older service has no lines
            return await ask(token, join_line=True, hold=True)
        return await ask(token)

    async with line.turn:
        recorded, idle_since = len(entries), clock()
        while not (execution.must_stop() or execution.is_refusing):
            verdict: models.StepAdmission = await held.request(join if uses else ask)
            if verdict.may_start or verdict.is_over_budget:
                return verdict
            held.checkpoint_saved()  # waiting here does not mean that a task is stuck
            idle_seconds = clock() - idle_since
            if execution.worker.activity.steps or recorded != len(entries):
                recorded, idle_since = len(entries), clock()
            elif verdict.suspend_after_seconds is not None and idle_seconds >= verdict.suspend_after_seconds:
                line.is_long = True
                rest()
            try:
                seconds = 0 if execution.is_refusing else min(verdict.wait_seconds or pause, POLL_SECONDS_MAX)
                await asyncio.sleep(seconds)
            finally:
                line.is_long = False
            pause *= 1.25
    return None
