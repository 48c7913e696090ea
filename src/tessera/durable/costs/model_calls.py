"""Find the model calls that a response describes, and price each of them."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from msgspec import Struct

from tessera.core.limits import MODEL_CHARS_MAX
from tessera.durable.costs import prices
from tessera.durable.costs.usage_formats import amount, counts_in, find

# LangChain keeps the provider's own usage, which has more detail than its summary, in `response_metadata`.
_USAGE: Final = (
    "usage",
    "response_metadata.token_usage",
    "response_metadata.usage",
    "usage_metadata",
    "usageMetadata",
)
_MODEL: Final = (
    "model",
    "model_version",
    "modelVersion",
    "model_name",
    "response_metadata.model_name",
    "response_metadata.model",
)
_IN_ERROR: Final = (
    "completion",
    "last_completion",
    "__cause__.completion",
    "__context__.completion",
    "response",
)
_PROVIDER: Final = ("provider_name", "_hidden_params.custom_llm_provider", "response_metadata.model_provider")
_PROVIDER_FIELDS: Final = {"x_groq": "groq", "usage.is_byok": "openrouter", "usage.inputTokens": "aws"}
_UNCOUNTED_ITERATIONS: Final = ("compaction", "advisor_message")  # not in Anthropic's top-level counts
_XAI_TICKS_PER_USD: Final = 10**10


class ModelCall(Struct, frozen=True):
    """One request to a model. None means unknown, and `input_tokens` includes cached tokens."""

    model: str | None = None
    input_tokens: int | None = None
    output_tokens: int | None = None
    cost_usd: float | None = None


def calls_in(value: object, model: str | None = None, provider: str | None = None) -> list[ModelCall]:
    """Return the calls that a response describes, or an empty list for any other value. This never raises.

    A response without readable usage gives a call whose tokens and cost are None.

    Args:
        value: An SDK's response or its JSON, an exception that carries one, or, with `model`, only its usage.
        model: The model's name. Default: the name in the response.
        provider: The provider whose prices apply. Default: the one that the response or the name identifies.
    """
    if isinstance(value, BaseException):
        value = find(value, *_IN_ERROR)
    if value is None or isinstance(value, str | bytes | int | float | list):
        return []
    usages = [usage for path in _USAGE if (usage := find(value, path)) is not None]
    name = model or find(value, *_MODEL, kind=str)
    name = name[:MODEL_CHARS_MAX] if name else None
    with suppress(Exception):  # a malformed response must not discard a step's result
        if responses := _responses_of_run(value):
            return [call for response in responses for call in calls_in(response, model, provider)]
        for usage in [*usages, value] if model else usages:
            if calls := _calls(value, usage, name, provider):
                return calls
    return [ModelCall(name)] if name and _should_have_usage(value) else []


def _responses_of_run(value: object) -> list[object]:
    """Return the responses in the result of an agent's run, from Pydantic AI or the Agents SDK."""
    if type(value).__module__.startswith("pydantic_ai") and (messages := find(value, "new_messages")):
        return [message for message in messages() if message.kind == "response"]
    return find(value, "raw_responses", kind=list) or []


def _calls(response: object, usage: object, model: str | None, provider: str | None) -> list[ModelCall]:
    if requests := find(usage, "request_usage_entries", kind=list):
        return [call for request in requests for call in _calls(None, request, model, provider)]
    counts = counts_in(usage, model)
    if not (any(counts.values()) or (counts and amount(usage, "cost"))):  # frameworks default to zeros
        return [ModelCall(model)] if counts else []
    provider = provider or _provider_of(response)
    tiers = {
        "service_tier": find(response, "service_tier", "response_metadata.service_tier", kind=str),
        "speed": find(usage, "speed", kind=str),
    }
    cost = reported = _reported_cost(response, usage)
    if cost is None and model and not find(usage, "unmeasured_requests"):
        cost = prices.usd(model, provider=provider, tiers=tiers, **counts)
    tokens = [int(amount(counts, name) or 0) for name in ("input_tokens", "output_tokens")]
    calls = [ModelCall(model, tokens[0], tokens[1], cost)]
    for part in find(usage, "iterations", kind=list) or ():
        if reported is None and find(part, "type") in _UNCOUNTED_ITERATIONS:
            calls += _calls(None, part, find(part, "model") or model, provider)
    return calls


def _reported_cost(response: object, usage: object) -> float | None:
    """Return the cost that the provider or a framework states, or None."""
    if (ticks := find(usage, "cost_in_usd_ticks", kind=int) or 0) > 0:
        return float(ticks / _XAI_TICKS_PER_USD)
    if (cost := amount(usage, "cost", "cost.total_cost")) is not None:
        # With the customer's own key, OpenRouter's `cost` is only its fee.
        upstream = amount(usage, "cost_details.upstream_inference_cost") if find(usage, "is_byok") else 0
        return None if upstream is None else float(cost + upstream)
    if type(response).__module__ == "pydantic_ai.messages":
        with suppress(LookupError, ValueError):  # the model has no known price
            return float(find(response, "cost")().total_price)
    return amount(response, "_hidden_params.response_cost") or None  # LiteLLM reports an unknown price as 0


def _provider_of(response: object) -> str | None:
    """Return the provider that a response identifies, or None."""
    for path, provider in _PROVIDER_FIELDS.items():
        if find(response, path) is not None:
            return provider
    if find(response, "provider", kind=str) and str(find(response, "id")).startswith("gen-"):
        return "openrouter"
    named = prices.provider_id(find(response, *_PROVIDER, kind=str) or "")
    return None if named == "openai" else named  # frameworks use this name for any compatible server


def _should_have_usage(value: object) -> bool:
    """Return True if a value that names a model is a finished response, not the application's own data."""
    if find(value, "status", kind=str) in ("queued", "in_progress"):
        return False
    return (
        find(value, "object", kind=str) in ("chat.completion", "text_completion", "response")
        or find(value, "response_metadata", kind=dict) is not None
        or not isinstance(find(value, *_USAGE), str | int | float | list | None)
        or any(find(each, "content.parts", kind=list) for each in find(value, "candidates", kind=list) or ())
    )
