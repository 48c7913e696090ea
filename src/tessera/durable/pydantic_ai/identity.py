"""Reduce Pydantic AI's objects to the parts that are the same on every replay.

Messages carry timestamps and random ids. If these were part of a step's identity, a replay would never find
the recorded step.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any, Final

from pydantic_ai import ModelRequest, ModelResponse, RetryPromptPart, RunContext
from pydantic_ai.durable_exec import (
    DynamicToolsetCallToolParams,
    ModelRequestContextProjection,
    ModelRequestParams,
    ToolsetCallToolParams,
)

from tessera.durable.validation.values import fingerprint

_VOLATILE_FIELDS: Final = {"timestamp", "run_id", "conversation_id", "record_id", "enqueue_id"}
_TRANSPORT_SETTINGS: Final = {"timeout", "extra_headers"}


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
