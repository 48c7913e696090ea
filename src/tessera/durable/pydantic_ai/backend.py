"""Run Pydantic AI's model requests, tool calls and other operations as steps.

Messages carry timestamps and random ids, with which a replay would never find a recorded step. So a step is
identified only by the parts of its operation that are the same on every replay.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from pydantic_ai import ModelRequest, ModelResponse, RetryPromptPart, RunContext
from pydantic_ai.durable_exec import (
    BoundDurableOperation,
    CacheIdentity,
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
    record_durable_unit,
)

from tessera.durable.context import SyncTaskContext, TaskContext, current_context, record_cost
from tessera.durable.costs.usage import passed_on
from tessera.durable.costs.usage_formats import find_usage
from tessera.durable.options import StepOptions
from tessera.durable.pydantic_ai import groups
from tessera.durable.running.execution import Execution
from tessera.durable.running.replay_checks import run_again
from tessera.durable.running.steps import StepCall
from tessera.durable.validation.values import fingerprint

_NO_CONFIG: Final = RoleBasedOperationConfig(model=None, event=None, capability=None, tool=None)
# Not an argument of the step, because arguments are part of its identity.
_body: ContextVar[Callable[[], Awaitable[object]]] = ContextVar("tessera_operation_body")
_VOLATILE_FIELDS: Final = {"timestamp", "run_id", "conversation_id", "record_id", "enqueue_id"}
_TRANSPORT_SETTINGS: Final = {"timeout", "extra_headers"}


def task_context() -> TaskContext:
    """Return the running task's async `TaskContext`, converting a synchronous one if necessary."""
    context = current_context()
    assert context is not None
    return context.asynchronous if isinstance(context, SyncTaskContext) else context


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
        return task_context().lease.attempts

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
        context = task_context()
        parameters = cache_key[0]
        executed = False
        options = _options_digest(parameters) if isinstance(parameters, ModelRequestParams) else None

        async def run() -> object:
            nonlocal executed
            executed = True
            with groups.labelled():  # a tool's own steps are not part of the call
                return {"result": await body(), "options": options}

        name = self._step_name(operation_id, name, parameters)
        operation = partial(_operation, _identify(parameters, cache_key[1:]))
        agent_run = getattr(parameters, "ctx", None)  # what a tool receives
        state = (
            {"the `deps` object": agent_run.deps, "the `usage` object": agent_run.usage} if agent_run else {}
        )
        token = _body.set(run)
        try:
            with groups.labelled(*groups.check_before_step(context, parameters)):
                step = StepCall(context._calls, name, operation, StepOptions(), state=state)
                recorded = await step.run()
        finally:
            _body.reset(token)
        if recorded["options"] != options:
            _handle_change(context._execution, step)
        record_durable_unit(executed=executed)
        passed_on(find_usage(recorded, "result.response", "result"))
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


def stable_parts(value: Any) -> Any:
    """Return a value without the timestamps and ids that Pydantic AI generates."""
    match value:
        case RunContext():
            return [value.run_step, value.tool_call_id]
        case ModelRequest() | ModelResponse():
            return [value.kind, stable_parts(value.parts)]
        case ModelRequestContextProjection():
            return [value.model_id, value.attempt]
        case RetryPromptPart():  # has a random `tool_call_id` if it concerns the output
            return [value.tool_name, value.content]
        case list() | tuple():
            return [stable_parts(item) for item in value]
        case Mapping():
            return {key: stable_parts(item) for key, item in value.items()}
    if dataclasses.is_dataclass(value) and type(value).__module__.startswith("pydantic_ai."):
        names = (field.name for field in dataclasses.fields(value) if field.compare)
        return {name: stable_parts(getattr(value, name)) for name in names if name not in _VOLATILE_FIELDS}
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
            identity = [parameters.name, stable_parts(parameters.ctx)]
        case _:
            identity = stable_parts(cache_key)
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
