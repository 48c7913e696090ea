"""Group and label the steps of an agent run, so that a replay cannot mix them up or skip one.

The steps of a run are identified by their position in it, because their inputs contain times and random ids.
A group therefore starts with a marker step, which has the run's inputs. Every step in the group belongs to
that marker, so the steps of two runs cannot be mixed up.

Pydantic AI decides outside any step whether a call is valid and whether it needs approval. After a deploy, a
replay could therefore run a call that a person denied, or tell the model that a completed call failed. Steps
and approvals are labelled with the call that they concern, so that a replay notices when it skips one.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, Literal

from pydantic_ai import ApprovalRequired, RetryPromptPart, RunContext, ToolReturnPart
from pydantic_ai.durable_exec import DynamicToolsetCallToolParams, ModelRequestParams, ToolsetCallToolParams

from tessera.durable.context import TaskContext
from tessera.durable.costs.usage import running_step
from tessera.durable.history.calls import group_key, labels
from tessera.durable.history.entries import digest
from tessera.durable.options import StepOptions
from tessera.durable.running.steps import StepCall

_ToolCall = ToolsetCallToolParams | DynamicToolsetCallToolParams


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
    """Context manager that labels the steps and waits that start inside it, for `_is_unreached`."""
    token = labels.set(tuple(map(_in_group, names)))
    try:
        yield
    finally:
        labels.reset(token)


def _is_unreached(context: TaskContext, label: str) -> bool:
    """Return True if this group has a recorded step or wait with `label` that the replay has not reached.

    This reveals that changed code has skipped something that an earlier attempt did.
    """
    outer = running_step.get()
    scopes = [context._execution.replay] if outer is None else [outer.replay, context._execution.replay]
    return any(replay.is_unreached(_in_group(label)) for replay in scopes)


def _reject_change(context: TaskContext, difference: str) -> None:
    """End the run with `CodeChanged`, unless changed steps may run again."""
    execution = context._execution
    if execution.policy.on_change != "rerun" and not execution.history.decisions.rerun_before:
        execution.changed(difference, "rerun")


def _in_group(label: str) -> str:
    return digest(group_key.get(), label)[:16]


async def _start(inputs: object) -> None:
    """Do nothing. `group()` runs this as a step, so that a replay can detect a change in `inputs`."""


def tool_call_label(event: Literal["asked", "ran", "rejected"], run_step: int, call_id: str | None) -> str:
    """Return the label that says what happened to a tool call. Call ids are unique only in a run step."""
    return f"{event} {run_step} {call_id}"


def check_before_step(context: TaskContext, parameters: object) -> list[str]:
    """Compare an operation with the earlier attempts before it is replayed or run. Return its labels.

    Raises:
        ApprovalRequired: An earlier attempt asked a person about this tool call, so the answer still applies.
        CodeChanged: The model would be told that a call failed, although the tool has already run. Or a
            call would run, although the model was told that it failed.
    """
    if isinstance(parameters, ModelRequestParams):
        run_step = parameters.run_context.run_step - 1
        rejected = _rejected_calls(parameters.run_context)
        for call_id, name in rejected.items():
            if _is_unreached(context, tool_call_label("ran", run_step, call_id)):
                difference = f"tool {name!r} ran in an earlier attempt, but the same call is now rejected"
                _reject_change(context, difference)
        return [tool_call_label("rejected", run_step, call_id) for call_id in rejected]
    if not isinstance(parameters, _ToolCall):
        return []
    call = parameters.ctx.run_step, parameters.ctx.tool_call_id
    if not _is_unreached(context, tool_call_label("ran", *call)):
        if _is_unreached(context, tool_call_label("asked", *call)):
            raise ApprovalRequired
        if _is_unreached(context, tool_call_label("rejected", *call)):
            difference = f"a call of tool {parameters.name!r} was rejected in an earlier attempt"
            _reject_change(context, f"{difference}, but now passes")
    return [tool_call_label("ran", *call)]


def _rejected_calls(run: RunContext[Any]) -> dict[str, str]:
    """Map the id of each call that the latest request reports as unsuccessful to its tool's name."""
    return {
        part.tool_call_id: part.tool_name
        for message in run.messages[-1:]
        for part in message.parts
        if isinstance(part, RetryPromptPart | ToolReturnPart)
        and part.tool_name
        and getattr(part, "outcome", None) != "success"
    }
