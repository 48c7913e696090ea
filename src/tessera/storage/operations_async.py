"""Runs multi-step operations (see `operations.py`) on an event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from tessera.storage.operations import Answer, Operation, PauseStep, ReadStep, Step, TakeBytes, VerbStep
from tessera.storage.port import AsyncEngine

NETWORK_THREADS: Final = 64  # threads for operations that wait on a remote system

# A separate pool, so that slow network calls do not delay queries. Threads start on demand.
_OUTSIDE = ThreadPoolExecutor(NETWORK_THREADS, thread_name_prefix="tessera-outside")


async def run_steps_async(
    operation: Operation[Answer],
    engine: AsyncEngine,
    caller: object,
    take: Callable[[], Awaitable[Any]] | None = None,
) -> Answer:
    """Run a multi-step operation on an event loop and return its result.

    For an upload, `take` returns the next chunk of the content. If an upload is cancelled, periodic cleanup
    later deletes the chunks that it has stored.
    """

    def outcome(step: Step) -> Awaitable[Any]:
        if isinstance(step, VerbStep):
            return engine.submit(step.verb, caller, step.ask)
        if isinstance(step, ReadStep):
            return engine.read(step.verb, caller, step.ask)
        if isinstance(step, PauseStep):
            return asyncio.sleep(step.seconds)
        if isinstance(step, TakeBytes):
            assert take is not None, "this operation needs a request body"
            return take()
        if step.outside:
            return asyncio.get_running_loop().run_in_executor(_OUTSIDE, step.compute)
        return engine.compute(step.compute)

    try:
        step = next(operation)
        while True:
            try:
                value = await outcome(step)
            except Exception as error:
                step = operation.throw(error)
            else:
                step = operation.send(value)
    except StopIteration as end:
        return end.value
    finally:
        operation.close()
