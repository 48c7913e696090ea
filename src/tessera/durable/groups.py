"""Step groups, which tie together the steps of one framework call, such as a Pydantic AI agent run.

A replay can detect changed inputs only in sequential code, but a framework may spread one call's steps over
several asyncio tasks. A replay could then miss a change, or mix up identical steps from two calls.

A group solves both problems. It records one sequential step with the call's inputs, and tags every step and
wait inside the group with that step's key.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from tessera.durable.context import TaskContext
from tessera.durable.replay import current_branch, digest, group_key
from tessera.durable.steps import Step
from tessera.durable.usage import running_step


def calling_branch(context: TaskContext) -> object:
    """Return the asyncio task or thread that counts as the caller when steps are replayed.

    This is normally the current asyncio task. If a synchronous task function calls `asyncio.run`, and that
    loop has only one task, it is the function's thread.
    """
    if asyncio.get_running_loop() is not context._execution.worker.loop and len(asyncio.all_tasks()) == 1:
        return threading.current_thread()
    return current_branch()


def new_id(context: TaskContext, name: str) -> str:
    """Generate an id that stays the same when the task function is replayed.

    The id depends on the order of calls, so it is stable only in sequential code. A requeued task gets
    different ids.
    """
    outer = running_step.get()
    key = context._execution.replay.unique_key("id", name, outer and outer.key, group_key.get())
    return digest(context.task_id, key)


@asynccontextmanager
async def group(context: TaskContext, name: str, inputs: object, branch: object) -> AsyncIterator[bool]:
    """Context manager that keeps a replay from mixing up this block's steps with similar ones.

    It first records a step called `name` with a hash of `inputs`. Steps and waits in the `with` block then
    match only those recorded under that first step. `branch` is the calling asyncio task or thread.

    Yields:
        True if the task function entered the block directly, and not from concurrent code.

    Raises:
        CodeChanged: An earlier attempt had different inputs at this point of the task function.
    """
    step = Step(context._execution, name, partial(_start, inputs), branch)
    await step.run()
    token = group_key.set(step.call.key)
    try:
        yield step.call.position is not None
    finally:
        group_key.reset(token)


async def _start(inputs: object) -> None:
    """Do nothing. `group` runs this as a step in order to record a hash of `inputs`."""
