"""Group the steps of one framework call, such as a Pydantic AI agent run, so that they replay correctly.

A framework identifies its steps by their position in the call, because their inputs contain times and random
ids. A group therefore starts with a marker step, which has the call's inputs. Every step in the group belongs
to that marker, so the steps of two calls cannot be mixed up.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial

from tessera.durable.context import TaskContext
from tessera.durable.costs.usage import running_step
from tessera.durable.declaring.step_options import StepOptions
from tessera.durable.history.calls import group_key, labels
from tessera.durable.history.entries import digest
from tessera.durable.running.steps import StepCall


def new_id(context: TaskContext, name: str) -> str:
    """Generate an id, such as for an agent run, that is the same on every replay of the task function.

    Call this only from sequential code, because the id depends on the order of calls. A requeued task gets
    different ids.
    """
    outer = running_step.get()
    key = context._calls.keys.next("id", name, outer and outer.key, group_key.get())
    return digest(context.task_id, key, *filter(None, [context._execution.history.generation]))


@asynccontextmanager
async def group(context: TaskContext, name: str, inputs: object) -> AsyncIterator[None]:
    """Context manager that groups the steps of one larger call, such as a Pydantic AI agent run.

    A replay then cannot confuse them with identical steps from a call with another `name` or `inputs`.

    Raises:
        CodeChanged: An earlier attempt had different inputs at this point of the task function.
    """
    step = StepCall(context._calls, name, partial(_start, inputs), StepOptions())
    await step.run()
    token = group_key.set(step.identity.key)
    try:
        yield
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
    outer = running_step.get()
    scopes = [context._execution.replay] if outer is None else [outer.replay, context._execution.replay]
    return any(replay.is_unreached(_in_group(label)) for replay in scopes)


def reject_change(context: TaskContext, difference: str) -> None:
    """End the run with `CodeChanged`, unless changed steps may run again."""
    execution = context._execution
    if execution.policy.on_change != "rerun" and not execution.history.decisions.rerun_before:
        execution.changed(difference, "rerun")


def _in_group(label: str) -> str:
    return digest(group_key.get(), label)[:16]


async def _start(inputs: object) -> None:
    """Do nothing. `group()` runs this as a step, so that a replay can detect a change in `inputs`."""
