"""Group the steps of one framework call, such as a Pydantic AI agent run, so that they replay correctly.

A framework may run its steps in several asyncio tasks. A replay cannot tell whether the inputs of such
concurrent steps have changed, and it could confuse identical steps from two calls.

A group therefore starts with a marker step, which records a hash of the call's inputs. The marker's key
becomes part of the key of every step in the group.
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
    """Return the current asyncio task or thread, which a replay uses to detect concurrent calls.

    Normally the result is the asyncio task. Code that a synchronous task function runs with `asyncio.run` is
    still sequential while its loop has only one asyncio task, so the thread is returned in that case.
    """
    if asyncio.get_running_loop() is not context._execution.worker.loop and len(asyncio.all_tasks()) == 1:
        return threading.current_thread()
    return current_branch()


def new_id(context: TaskContext, name: str) -> str:
    """Generate an id that stays the same when the task function is replayed.

    The id depends on the order of calls, so it is stable only in sequential code. It also depends on the
    task's id, which changes if the task is requeued.
    """
    outer = running_step.get()
    key = context._execution.replay.unique_key("id", name, outer and outer.key, group_key.get())
    return digest(context.task_id, key)


@asynccontextmanager
async def group(context: TaskContext, name: str, inputs: object, branch: object) -> AsyncIterator[bool]:
    """Context manager that makes the steps in the `with` block a group, identified by `name` and `inputs`.

    A replay never gives a step in one group the recorded result of a step in another group. `branch` is the
    calling asyncio task or thread.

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
    """The empty body of a group's first step, which exists only so that its arguments get hashed."""
