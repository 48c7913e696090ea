"""Run Pydantic AI's model requests, tool calls and other operations as steps."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from pydantic_ai import ModelResponse
from pydantic_ai.durable_exec import (
    BoundDurableOperation,
    CacheIdentity,
    DurableOperation,
    DurableOperationId,
    JournalCallableOperationBackend,
    ModelRequestId,
    ModelRequestParams,
    RoleBasedOperationConfig,
    ToolsetCallToolId,
    record_durable_unit,
)

from tessera.durable.context import SyncTaskContext, TaskContext, current_context, record_cost
from tessera.durable.costs.usage import passed_on
from tessera.durable.costs.usage_formats import find
from tessera.durable.declaring.step_options import StepOptions
from tessera.durable.pydantic_ai import groups, tool_calls
from tessera.durable.pydantic_ai.identity import _identify, _options_digest
from tessera.durable.running.execution import Execution
from tessera.durable.running.replay_checks import run_again
from tessera.durable.running.steps import StepCall

_NO_CONFIG: Final = RoleBasedOperationConfig(model=None, event=None, capability=None, tool=None)

# Not an argument of the step, because arguments are part of its identity.
_body: ContextVar[Callable[[], Awaitable[object]]] = ContextVar("tessera_operation_body")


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
            with groups.labelled(*tool_calls.check_before_step(context, parameters)):
                step = StepCall(context._calls, name, operation, StepOptions(), state=state)
                recorded = await step.run()
        finally:
            _body.reset(token)
        if recorded["options"] != options:
            _handle_change(context._execution, step)
        record_durable_unit(executed=executed)
        passed_on(find(recorded, "result.response", "result"))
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
