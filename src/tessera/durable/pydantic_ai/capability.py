"""`TesseraDurability`, a Pydantic AI capability (plugin) that records an agent's calls as steps."""

from __future__ import annotations

import asyncio
import json
from functools import cached_property
from typing import Any, Final

from pydantic import TypeAdapter
from pydantic_ai import AgentRunResult, DeferredToolRequests, DeferredToolResults, RunContext, ToolCallPart
from pydantic_ai.capabilities import WrapRunHandler
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    BaseDurabilityCapability,
    CallToolResult,
    DurabilityEngineSpec,
    conversation_id_from_run_id,
    replay_scope,
)
from pydantic_ai.tools import AgentDepsT

from tessera.core.limits import REASON_BYTES_MAX
from tessera.durable.context import current_context
from tessera.durable.costs.usage import running_step
from tessera.durable.errors import CodeChanged, Suspended
from tessera.durable.pydantic_ai import groups
from tessera.durable.pydantic_ai.backend import StepBackend, stable_parts, task_context
from tessera.worker.outcomes import Failed

_QUESTION_BYTES_MAX: Final = REASON_BYTES_MAX - 1024  # leaves room for remarks
_STRING_CHARS_MIN: Final = 20


def _unrecordable(error: Exception) -> Failed:
    return Failed(
        f"an agent's result cannot be recorded: {error}. Return JSON values or models.", retry=False
    )


class _Codec:
    """Converts an operation's result to JSON and back. Tool results keep the aliases that a model sees."""

    @cached_property  # an adapter knows only the event classes that were defined before it
    def _tool_result(self) -> TypeAdapter[Any]:
        return TypeAdapter(CallToolResult)

    def dump(self, tp: Any, value: Any) -> Any:
        if tp is CallToolResult:
            return self._tool_result.dump_python(value, mode="json", by_alias=True)
        return JSON_CODEC.dump(tp, value)

    def load(self, tp: Any, payload: Any) -> Any:
        return JSON_CODEC.load(tp, payload)


class TesseraDurability(BaseDurabilityCapability[AgentDepsT]):
    """Records an agent's model requests and tool calls as steps, so that a crash does not repeat them.

    Inside a task function, a tool that requires approval makes the task wait until a person answers. Outside
    a task, the capability has no effect. The agent needs a `name`.

    Example:
        agent = Agent(model, name="support", capabilities=[TesseraDurability()])

        @app.task
        async def answer(question: str) -> str:
            return (await agent.run(question)).output
    """

    engine_spec = DurabilityEngineSpec(
        engine_name="Tessera",
        durable_unit_noun="step",
        durable_container_noun="task",
        codec=_Codec(),
        serialization_failure=_unrecordable,
        # Connect to an MCP server only when a step needs it, and not for a replay.
        toolset_lifecycles={
            "function": "enter-always",
            "mcp": "enter-in-durable-unit",
            "dynamic": "enter-never",
        },
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        # How a wait ends an async and a synchronous task function.
        control_flow_error_types=(asyncio.CancelledError, Suspended),
        nondeterminism_error_types=(CodeChanged,),
    )

    @property
    def in_durable_context(self) -> bool:
        """True inside a task function."""
        return current_context() is not None

    @property
    def in_durable_unit(self) -> bool:
        """True while a Tessera step is running. Pydantic AI calls a step a "durable unit"."""
        return running_step.get() is not None

    def get_durable_operation_backend(self) -> StepBackend:
        """Return the backend that runs the agent's model requests and tool calls as durable steps."""
        return StepBackend(self.name, self.default_model_id)

    def get_default_run_id(self) -> str | None:
        """Return a run id that is the same when the task is replayed."""
        return groups.new_id(task_context(), self.name) if self.in_durable_context else None

    def get_default_conversation_id(self, run_id: str) -> str | None:
        """Return a conversation id that is the same when the task is replayed."""
        return conversation_id_from_run_id(run_id) if self.in_durable_context else None

    async def wrap_run(self, ctx: RunContext[AgentDepsT], *, handler: WrapRunHandler) -> AgentRunResult[Any]:
        """Run the agent, keeping its recorded steps apart from those of other agent runs.

        If a task runs several agents, a replay tells the runs apart by their prompt, message history and
        `deps`.
        """
        if not self.in_durable_context:
            return await handler()
        inputs = stable_parts([ctx.prompt, ctx.messages]), ctx.deps
        async with groups.group(task_context(), f"{self.name}: start", inputs):
            with replay_scope():
                return await super().wrap_run(ctx, handler=handler)

    async def durable_sleep(self, seconds: float) -> None:
        """Sleep without holding a worker, such as while polling an LLM provider for a batch result."""
        await (asyncio.sleep(seconds) if self.in_durable_unit else task_context().sleep(seconds))

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[AgentDepsT], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        """Ask a person to approve each tool call that still needs approval, and wait for the answers."""
        if not self.in_durable_context or self.in_durable_unit:  # a step cannot wait
            return None
        approvals: dict[str, Any] = {}
        for call in requests.approvals:
            with groups.labelled(groups.tool_call_label("asked", ctx.run_step, call.tool_call_id)):
                approvals[call.tool_call_id] = await task_context().approval(_question(self.name, call))
        return requests.build_results(approvals=approvals)


def _question(agent_name: str, call: ToolCallPart) -> str:
    """Return the question that asks for a call's approval. Shorten long arguments, so that all are shown."""
    start = f"Allow {agent_name} to call {call.tool_name} with "
    arguments = call.args_as_json_str()
    size = len(arguments.encode())
    chars_max = _QUESTION_BYTES_MAX
    room = _QUESTION_BYTES_MAX - len(start.encode()) - 1
    if room >= size:
        return f"{start}{arguments}?"
    while len(arguments.encode()) > room and (chars_max := chars_max // 2) >= _STRING_CHARS_MIN:
        arguments = json.dumps(_shortened(call.args_as_dict(), chars_max), ensure_ascii=False)
    shown = arguments.encode()[:room]
    return (
        f"{start}{shown.decode(errors='ignore')}?\n\nAbout {size - len(shown):,} more bytes are not shown. "
        "They are in the output of the last model step."
    )


def _shortened(value: Any, length: int) -> Any:
    """Return a JSON value whose strings and lists are cut to `length`, with an ellipsis at each cut."""
    match value:
        case str() if len(value) > length:
            return value[:length] + "…"
        case list():
            return [_shortened(item, length) for item in value[:length]] + ["…"] * (len(value) > length)
        case dict():
            return {key: _shortened(item, length) for key, item in value.items()}
    return value
