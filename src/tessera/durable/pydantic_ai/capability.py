"""`TesseraDurability`, a Pydantic AI capability (plugin) that records an agent's calls as steps.

Messages carry timestamps and random ids, with which a replay would never find a recorded step. So a step is
identified only by the parts of its operation that are the same on every replay.

The steps of a run are identified by their position in it, because their inputs contain times and random ids.
So each run is a *group* that starts with a marker step, which has the run's inputs. Every step in the group
belongs to that marker, so the steps of two runs cannot be mixed up.

Pydantic AI decides outside any step whether a call is valid and whether it needs approval. After a deploy, a
replay could therefore run a call that a person denied, or tell the model that a completed call failed. Steps
and approvals are labelled with the call that they concern, so that a replay notices when it skips one.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Any, Final, Literal

from pydantic import TypeAdapter, ValidationError
from pydantic_ai import (
    AgentRunResult,
    ApprovalRequired,
    DeferredToolRequests,
    DeferredToolResults,
    ModelRequest,
    ModelResponse,
    ModelRetry,
    RetryPromptPart,
    RunContext,
    ToolCallPart,
    ToolReturnPart,
)
from pydantic_ai.capabilities import WrapOutputProcessHandler, WrapRunHandler
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    BaseDurabilityCapability,
    BoundDurableOperation,
    CacheIdentity,
    CallToolResult,
    DurabilityEngineSpec,
    DurableOperation,
    DurableOperationId,
    DynamicToolsetCallToolParams,
    JournalCallableOperationBackend,
    ModelRequestContextProjection,
    ModelRequestId,
    ModelRequestParams,
    RoleBasedOperationConfig,
    ToolsetCallToolId,
    ToolsetCallToolParams,
    conversation_id_from_run_id,
    record_durable_unit,
    replay_scope,
)
from pydantic_ai.exceptions import ToolRetryError
from pydantic_ai.output import OutputContext
from pydantic_ai.tools import AgentDepsT

from tessera.core.limits import REASON_BYTES_MAX
from tessera.durable.context import SyncTaskContext, TaskContext, current_context, record_cost
from tessera.durable.costs.model_calls import field_at
from tessera.durable.costs.usage import passed_on, running_step
from tessera.durable.errors import CodeChanged, Suspended
from tessera.durable.history.calls import group_key, labels
from tessera.durable.history.entries import digest
from tessera.durable.options import StepOptions
from tessera.durable.running.execution import Execution
from tessera.durable.running.replay_checks import run_again
from tessera.durable.running.steps import StepCall
from tessera.durable.stored.exceptions import describe_error, rebuild_error
from tessera.durable.validation.values import fingerprint
from tessera.worker.outcomes import Failed

_QUESTION_BYTES_MAX: Final = REASON_BYTES_MAX - 1024  # leaves room for remarks
_STRING_CHARS_MIN: Final = 20
_NO_CONFIG: Final = RoleBasedOperationConfig(model=None, event=None, capability=None, tool=None)
# Not an argument of the step, because arguments are part of its identity.
_body: ContextVar[Callable[[], Awaitable[object]]] = ContextVar("tessera_operation_body")
_VOLATILE_FIELDS: Final = {"timestamp", "run_id", "conversation_id", "record_id", "enqueue_id"}
_TRANSPORT_SETTINGS: Final = {"timeout", "extra_headers"}
_OUTPUT_PATCH: Final = "tessera: record output functions"  # version 0.9 ran them outside steps
_ToolCall = ToolsetCallToolParams | DynamicToolsetCallToolParams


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
    """Records an agent's model requests, tool calls and output functions as steps, so that none repeats.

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
        return new_id(_task_context(), self.name) if self.in_durable_context else None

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
        inputs = _stable_parts([ctx.prompt, ctx.messages]), ctx.deps
        async with group(_task_context(), f"{self.name}: start", inputs):
            with replay_scope():
                return await super().wrap_run(ctx, handler=handler)

    async def wrap_output_process(
        self,
        ctx: RunContext[AgentDepsT],
        *,
        output_context: OutputContext,
        output: Any,
        handler: WrapOutputProcessHandler,
    ) -> Any:
        """Run an output function as a step, like a tool, because it may have effects too."""
        is_final_call = output_context.has_function and not ctx.partial_output
        is_recordable = self.in_durable_context and not self.in_durable_unit
        if not (is_final_call and is_recordable and _task_context().patched(_OUTPUT_PATCH)):
            return await handler(output)
        operation = partial(_operation, fingerprint(_stable_parts(ctx))[0])
        name = f"{self.name}: output"
        token = _body.set(partial(_process_output, handler, output))
        try:
            step = StepCall(_task_context()._calls, name, operation, StepOptions(), state=_state_of(ctx))
            outcome = await step.run()
        finally:
            _body.reset(token)
        if "rejection" in outcome:
            raise rebuild_error(outcome["rejection"])
        return outcome["result"]

    async def durable_sleep(self, seconds: float) -> None:
        """Sleep without holding a worker, such as while polling an LLM provider for a batch result."""
        await (asyncio.sleep(seconds) if self.in_durable_unit else _task_context().sleep(seconds))

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[AgentDepsT], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        """Ask a person to approve each tool call that still needs approval, and wait for the answers."""
        if not self.in_durable_context or self.in_durable_unit:  # a step cannot wait
            return None
        approvals: dict[str, Any] = {}
        for call in requests.approvals:
            with _labelled(_tool_call_label("asked", ctx.run_step, call.tool_call_id)):
                approvals[call.tool_call_id] = await _task_context().approval(_question(self.name, call))
        return requests.build_results(approvals=approvals)


async def _process_output(handler: WrapOutputProcessHandler, output: Any) -> dict[str, Any]:
    """Call an output function. A request for another output is its result, and not a failure to retry."""
    try:
        return {"result": await handler(output)}
    except (ModelRetry, ToolRetryError, ValidationError) as rejection:
        return {"rejection": describe_error(rejection)}


def _question(agent_name: str, call: ToolCallPart) -> str:
    """Return the question that asks for a call's approval. Shorten long arguments, so that all are shown."""
    start = f"Allow {agent_name} to call {call.tool_name} with "
    arguments = call.args_as_json_str()
    size = len(arguments.encode())
    chars_max = _QUESTION_BYTES_MAX
    room = _QUESTION_BYTES_MAX - len(start.encode()) - 1
    if room >= size:
        return f"{start}{arguments}?"
    while len(arguments.encode()) > room and chars_max // 2 >= _STRING_CHARS_MIN:
        chars_max //= 2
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


def _task_context() -> TaskContext:
    """Return the running task's async `TaskContext`, converting a synchronous one if necessary."""
    context = current_context()
    assert context is not None
    return context.asynchronous if isinstance(context, SyncTaskContext) else context


# Running operations as steps


class StepBackend(JournalCallableOperationBackend[None]):
    """Records each operation of one agent as a step of the running task."""

    def __init__(self, agent_name: str, default_model_id: str | None) -> None:
        super().__init__(agent_name=agent_name, default_model_id=default_model_id, config=_NO_CONFIG)
        self._agent = agent_name

    def bind(self, operation: DurableOperation[Any, Any, Any]) -> BoundDurableOperation[Any, Any, Any]:
        """Wrap a Pydantic AI operation so that it runs as a step and records its LLM usage."""

        async def handler(parameters: Any) -> Any:
            result = await operation.handler(parameters)
            if operation.config_role == "model":
                response = getattr(result, "response", result)  # a streamed response may be wrapped
                if isinstance(response, ModelResponse):
                    record_cost(response)
            return result

        identity = _WithParameters(operation.cache_identity)
        return super().bind(replace(operation, handler=handler, cache_identity=identity))

    def execution_attempt(self) -> int:
        """Return the task's attempt number.

        Code that reads an agent's streamed events can use it to discard events from an interrupted attempt.
        """
        return _task_context().lease.attempts

    async def execute(
        self,
        *,
        operation_id: DurableOperationId,
        name: str,
        body: Callable[[], Awaitable[object]],
        cache_key: tuple[object, ...],
        config: None,
    ) -> object:
        """Run an operation and record its result, or return the result that is already recorded."""
        context = _task_context()
        parameters = cache_key[0]  # put there by `_WithParameters`
        executed = False
        options = _options_digest(parameters) if isinstance(parameters, ModelRequestParams) else None

        async def run() -> object:
            nonlocal executed
            executed = True
            with _labelled():  # a tool's own steps are not part of the call
                return {"result": await body(), "options": options}

        name = self._step_name(operation_id, name, parameters)
        operation = partial(_operation, _identify(parameters, cache_key[1:]))
        agent_run = getattr(parameters, "ctx", None)  # what a tool receives
        state = _state_of(agent_run) if agent_run else {}
        token = _body.set(run)
        try:
            with _labelled(*_check_before_step(context, parameters)):
                step = StepCall(context._calls, name, operation, StepOptions(), state=state)
                recorded = await step.run()
        finally:
            _body.reset(token)
        if recorded["options"] != options:
            _handle_change(context._execution, step)
        record_durable_unit(executed=executed)
        passed_on(field_at(recorded, "result.response", "result"))
        return recorded["result"]

    def _step_name(self, operation_id: DurableOperationId, name: str, parameters: Any) -> str:
        """Return an operation's step name, such as "AGENT: model" or "AGENT: tool TOOL".

        A replay finds recorded steps by name, so changing this format would make existing tasks repeat calls.
        """
        match operation_id:
            case ModelRequestId(streaming=streaming):
                return f"{self._agent}: model stream" if streaming else f"{self._agent}: model"
            case ToolsetCallToolId():
                return f"{self._agent}: tool {parameters.name}"
        return f"{self._agent}: {name.removeprefix(f'{self._agent}__')}"


def _state_of(run: RunContext[Any]) -> dict[str, object]:
    """Return what a tool or an output function may change, by label."""
    return {"the `deps` object": run.deps, "the `usage` object": run.usage}


def _handle_change(execution: Execution, step: StepCall) -> None:
    """Keep a response that was made with other options, request it again, or stop, as the task allows."""
    cause = f"{step.name}: options"
    assert step.record is not None
    if "reuse" in (execution.policy.on_change, execution.history.decisions.by_cause.get(cause)):
        return
    if execution.replay.may_rerun(step.record, has_same_arguments=True):
        run_again(execution, step.record)
    difference = f"step {step.name!r} now has other instructions, settings or output type"
    execution.changed(difference, "reuse", "rerun", causes=[cause])


@dataclass(frozen=True)
class _WithParameters(CacheIdentity[Any]):
    """Adds an operation's parameters to the front of its Pydantic AI cache key.

    `StepBackend.execute` receives only the cache key, and this is how it gets the parameters.
    """

    wrapped: CacheIdentity[Any]

    def project(self, params: Any) -> tuple[object, ...]:
        """Return a tuple of `params` followed by the parts of Pydantic AI's own cache key."""
        return (params, *self.wrapped.project(params))


async def _operation(identity: str) -> Any:
    return await _body.get()()


def _stable_parts(value: Any) -> Any:
    """Return a value without the timestamps and ids that Pydantic AI generates."""
    match value:
        case RunContext():
            return [value.run_step, value.tool_call_id]
        case ModelRequest() | ModelResponse():
            return [value.kind, _stable_parts(value.parts)]
        case ModelRequestContextProjection():
            return [value.model_id, value.attempt]
        case RetryPromptPart():  # has a random `tool_call_id` if it concerns the output
            return [value.tool_name, value.content]
        case list() | tuple():
            return [_stable_parts(item) for item in value]
        case Mapping():
            return {key: _stable_parts(item) for key, item in value.items()}
    if dataclasses.is_dataclass(value) and type(value).__module__.startswith("pydantic_ai."):
        names = (field.name for field in dataclasses.fields(value) if field.compare)
        return {name: _stable_parts(getattr(value, name)) for name in names if name not in _VOLATILE_FIELDS}
    return value


def _identify(parameters: object, cache_key: tuple[object, ...]) -> str:
    """Return the hash by which a replay recognises a model request or tool call in an agent run.

    The hash covers the call's position in the run, not its content. For example, a replay still reuses the
    recorded result if the instructions contain today's date and the date has changed.
    """
    identity: object
    match parameters:
        case ModelRequestParams():
            identity = [parameters.run_context.run_step, parameters.attempt]
        case ToolsetCallToolParams() | DynamicToolsetCallToolParams():
            identity = [parameters.name, _stable_parts(parameters.ctx)]
        case _:
            identity = _stable_parts(cache_key)
    return fingerprint(identity)[0]


def _options_digest(request: ModelRequestParams) -> str:
    """Return a digest of a model request's model id, static instructions, settings and output type.

    A replay compares this digest to check that a recorded response was made with the same options. Dynamic
    instructions are left out: an uninterrupted run also computes them again for every request.
    """
    parameters = request.model_request_parameters
    settings = request.model_settings or {}
    options = [
        request.model_id,
        [part.content for part in parameters.instruction_parts or () if not part.dynamic],
        {name: value for name, value in settings.items() if name not in _TRANSPORT_SETTINGS},
        [tool.parameters_json_schema for tool in parameters.output_tools],
        parameters.output_object,
    ]
    return fingerprint(options)[0]


# Grouping and labelling the steps of a run


def new_id(context: TaskContext, name: str) -> str:
    """Generate an id, such as for an agent run, that is the same on every replay of the task function.

    Call this only from sequential code, because the id depends on the order of calls.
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
def _labelled(*names: str) -> Iterator[None]:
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
    """Do nothing. `group()` runs this as a step, so that a replay can detect a change in `inputs`.

    Histories record the name of a step's function, so keep it.
    """


def _tool_call_label(event: Literal["asked", "ran", "rejected"], run_step: int, call_id: str | None) -> str:
    """Return the label that says what happened to a tool call. Call ids are unique only in a run step."""
    return f"{event} {run_step} {call_id}"


def _check_before_step(context: TaskContext, parameters: object) -> list[str]:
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
            if _is_unreached(context, _tool_call_label("ran", run_step, call_id)):
                difference = f"tool {name!r} ran in an earlier attempt, but the same call is now rejected"
                _reject_change(context, difference)
        return [_tool_call_label("rejected", run_step, call_id) for call_id in rejected]
    if not isinstance(parameters, _ToolCall):
        return []
    call = parameters.ctx.run_step, parameters.ctx.tool_call_id
    if not _is_unreached(context, _tool_call_label("ran", *call)):
        if _is_unreached(context, _tool_call_label("asked", *call)):
            raise ApprovalRequired
        if _is_unreached(context, _tool_call_label("rejected", *call)):
            difference = f"a call of tool {parameters.name!r} was rejected in an earlier attempt"
            _reject_change(context, f"{difference}, but now passes")
    return [_tool_call_label("ran", *call)]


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
