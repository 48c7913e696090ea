"""Group the steps of one framework call, such as a Pydantic AI agent run, so that they replay correctly.

A framework may run its steps concurrently, which causes two problems. A replay checks only sequential steps
for changed inputs, so a change would go unnoticed. And identical steps from two framework calls could be
mixed up.

A group therefore starts with a marker step, which records a hash of the call's inputs. The marker's key
becomes part of the key of every step in the group.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial

from tessera.durable.context import TaskContext
from tessera.durable.errors import CodeChanged
from tessera.durable.replay import current_branch, digest, group_key, labels
from tessera.durable.steps import Step
from tessera.durable.usage import running_step


def calling_branch(context: TaskContext) -> object:
    """Identify the caller by its `asyncio.Task` or thread, so that concurrent calls can be detected.

    Synchronous code that merely wraps one call in `asyncio.run` is still sequential, so it is identified by
    its thread.
    """
    if asyncio.get_running_loop() is not context._execution.worker.loop and len(asyncio.all_tasks()) == 1:
        return threading.current_thread()
    return current_branch()


def new_id(context: TaskContext, name: str) -> str:
    """Generate an id, such as for an agent run, that is the same on every replay of the task function.

    Call this only from sequential code, because the id depends on the order of calls. A requeued task gets
    different ids.
    """
    outer = running_step.get()
    key = context._execution.replay.unique_key("id", name, outer and outer.key, group_key.get())
    return digest(context.task_id, key)


@asynccontextmanager
async def group(context: TaskContext, name: str, inputs: object, branch: object) -> AsyncIterator[bool]:
    """Context manager that groups the steps of one larger call, such as a Pydantic AI agent run.

    A replay then cannot confuse them with identical steps from a call with another `name` or `inputs`.
    `branch` is the caller's asyncio task or thread.

    Yields:
        True if the group runs in sequence with the rest of the task function. False if it is inside a
        step, another group or concurrent code.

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


@contextmanager
def labelled(*names: str) -> Iterator[None]:
    """Context manager that labels the steps and waits that start inside it, for `is_unreached`."""
    token = labels.set(tuple(map(_in_group, names)))
    try:
        yield
    finally:
        labels.reset(token)


def is_unreached(context: TaskContext, label: str) -> bool:
    """Return True if this group has a recorded step or wait with `label` that the replay has not reached.

    This reveals that changed code has skipped something that an earlier attempt did.
    """
    execution = context._execution
    return execution.replay.is_unreached(_in_group(label), execution.journal.recorded)


def reject_change(context: TaskContext, difference: str) -> None:
    """End the run with `CodeChanged`, unless the task is declared with `rerun_changed`."""
    if not context._execution.replay.rerun_changed:
        with context._execution.interrupting():
            raise CodeChanged(context.task_id, difference)


def _in_group(label: str) -> str:
    return digest(group_key.get(), label)[:16]


async def _start(inputs: object) -> None:
    """Do nothing. `group()` runs this as a step, so that a replay can detect a change in `inputs`."""
