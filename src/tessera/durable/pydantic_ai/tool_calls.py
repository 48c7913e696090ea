"""Keep the outcome of each tool call the same when an agent run is replayed with changed code.

Pydantic AI decides outside any step whether a call is valid and whether it needs approval. After a deploy, a
replay could therefore run a call that a person denied, or tell the model that a completed call failed. Steps
and approvals are labelled with the call that they concern, so that a replay notices when it skips one.
"""

from __future__ import annotations

from typing import Any, Literal

from pydantic_ai import ApprovalRequired, RetryPromptPart, RunContext, ToolReturnPart
from pydantic_ai.durable_exec import DynamicToolsetCallToolParams, ModelRequestParams, ToolsetCallToolParams

from tessera.durable.context import TaskContext
from tessera.durable.pydantic_ai import groups

_ToolCall = ToolsetCallToolParams | DynamicToolsetCallToolParams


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
            if groups.is_unreached(context, tool_call_label("ran", run_step, call_id)):
                difference = f"tool {name!r} ran in an earlier attempt, but the same call is now rejected"
                groups.reject_change(context, difference)
        return [tool_call_label("rejected", run_step, call_id) for call_id in rejected]
    if not isinstance(parameters, _ToolCall):
        return []
    call = parameters.ctx.run_step, parameters.ctx.tool_call_id
    if not groups.is_unreached(context, tool_call_label("ran", *call)):
        if groups.is_unreached(context, tool_call_label("asked", *call)):
            raise ApprovalRequired
        if groups.is_unreached(context, tool_call_label("rejected", *call)):
            difference = f"a call of tool {parameters.name!r} was rejected in an earlier attempt"
            groups.reject_change(context, f"{difference}, but now passes")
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
