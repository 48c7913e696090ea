"""Carries out an act on an event loop. What an act is, `operations.py` says."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tessera.core.limits import OUTSIDE_AT_ONCE
from tessera.storage.operations import Answer, Operation, PauseStep, ReadStep, Step, TakeBytes, VerbStep
from tessera.storage.port import EngineOnLoop

# Of their own, so that whoever waits for a network holds up no look; threads start when needed.
_OUTSIDE = ThreadPoolExecutor(OUTSIDE_AT_ONCE, thread_name_prefix="tessera-outside")


async def carry_out_on_loop(
    act: Operation[Answer],
    engine: EngineOnLoop,
    caller: object,
    take: Callable[[], Awaitable[Any]] | None = None,
) -> Answer:
    """Take an act's steps on an event loop; `take` gives the body's next bytes. If the task is cancelled,
    what was staged is left to the sweep.
    """

    def outcome(step: Step) -> Awaitable[Any]:
        if isinstance(step, VerbStep):
            return engine.submit(step.verb, caller, step.ask)
        if isinstance(step, ReadStep):
            return engine.read(step.verb, caller, step.ask)
        if isinstance(step, PauseStep):
            return asyncio.sleep(step.seconds)
        if isinstance(step, TakeBytes):
            assert take is not None, "this act takes bytes: say whose"
            return take()
        if step.outside:
            return asyncio.get_running_loop().run_in_executor(_OUTSIDE, step.compute)
        return engine.compute(step.compute)

    try:
        step = next(act)
        while True:
            try:
                came = await outcome(step)
            except Exception as error:
                step = act.throw(error)
            else:
                step = act.send(came)
    except StopIteration as end:
        answer: Answer = end.value
        return answer
    finally:
        act.close()
