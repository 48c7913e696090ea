"""Step groups, which tie together the steps of one framework call, such as a Pydantic AI agent run.

A framework may run the steps of one call in several asyncio tasks. Replay would treat these steps as
concurrent code: it would not detect changed inputs, and could swap identical steps of different calls.

A group prevents this. It first records one step for the whole call, and then adds that step's key to the
identity of every step and wait in the group.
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
    """Return the asyncio task or thread on whose behalf the calling code runs.

    If the caller is the only task of an event loop other than the worker's, as under `asyncio.run`, return
    the loop's thread.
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
    """Context manager that groups the steps and waits of its `with` block for replay.

    It first records a step called `name`, identified by `inputs`. That step's key becomes part of the
    identity of each call in the block. `branch` is the asyncio task or thread that starts the group.

    Yields:
        True if the task function started the group directly, and not from concurrent code.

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
    """The empty body of a group's first step, which exists only to record a digest of `inputs`."""
