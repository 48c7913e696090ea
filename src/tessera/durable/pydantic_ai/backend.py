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
from tessera.durable.errors import CodeChanged
from tessera.durable.history.doubts import REUSED, UNCHECKED
from tessera.durable.pydantic_ai import tool_calls
from tessera.durable.pydantic_ai.identity import identify, instructions_digest, options_digest
from tessera.durable.running import groups
from tessera.durable.running.steps import StepCall

_NO_CONFIG: Final = RoleBasedOperationConfig(model=None, event=None, capability=None, tool=None)

# True if the task has another run of this agent with the same inputs.
has_twin: ContextVar[bool] = ContextVar("tessera_agent_has_twin", default=False)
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
        digests: dict[str, str | None] = {"options": None}
        if isinstance(parameters, ModelRequestParams):
            digests = {"options": options_digest(parameters), "instructions": instructions_digest(parameters)}

        async def run() -> object:
            nonlocal executed
            executed = True
            with groups.labelled():  # a tool's own steps are not part of the call
                return {"result": await body(), **digests}

        name = self._step_name(operation_id, name, parameters)
        operation = partial(_operation, identify(parameters, cache_key[1:]))
        agent_run = getattr(parameters, "ctx", None)  # what a tool receives
        state = (
            {"the `deps` object": agent_run.deps, "the `usage` object": agent_run.usage} if agent_run else {}
        )
        token = _body.set(run)
        try:
            with groups.labelled(*tool_calls.check_before_step(context, parameters)):
                recorded = await StepCall(context._calls, name, operation, StepOptions(), state=state).run()
        finally:
            _body.reset(token)
        if (
            recorded["options"] != digests["options"]
            and has_twin.get()
            and context._execution.policy.on_change != "reuse"
        ):
            raise CodeChanged(
                context.task_id,
                f"step {name!r} has different instructions, settings or output type than in an earlier "
                "attempt. Either the code changed, or the replay confused two concurrent runs of this agent. "
                "To be told apart, such runs must differ in their prompt or deps",
            )
        if any(recorded.get(key, now) != now for key, now in digests.items()):
            problem = REUSED.format("an instruction or setting of the agent", UNCHECKED)
            context._calls.reader.run.doubts.add(name, problem)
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
