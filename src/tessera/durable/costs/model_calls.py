"""Find the model calls that a response describes, and price each of them."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct

from tessera.core.limits import MODEL_CHARS_MAX
from tessera.durable.costs import hosted_tools, prices
from tessera.durable.costs.usage_formats import amount, counts_in, find
from tessera.durable.stored.exception_parts import is_raw_response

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
# Every response has one of these.
RESPONSE_FIELDS: Final = frozenset(
    {"object", "candidates", "raw_responses", *(path.partition(".")[0] for path in _USAGE)}
)
_TIER: Final = (
    "service_tier",
    "response_metadata.service_tier",
    "usage_metadata.service_tier",
    "usageMetadata.serviceTier",
)
_FINGERPRINT: Final = ("system_fingerprint", "response_metadata.system_fingerprint")
_LOCAL_FINGERPRINT: Final = re.compile(r"fp_ollama|b\d+-\w+")  # the latter is a build of llama.cpp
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
    """One request to a model. None means unknown, and `input_tokens` includes cached tokens.

    The fee for a hosted tool is a separate call, with a `tool` and without tokens.
    """

    model: str | None = None
    input_tokens: int | None = None
    output_tokens: int | None = None
    cost_usd: float | None = None
    tool: str | None = None

    @property
    def tokens(self) -> tuple[int, int]:
        """The input and output tokens, with 0 for an unknown count."""
        return self.input_tokens or 0, self.output_tokens or 0


def calls_in(
    value: object, model: str | None = None, provider: str | None = None, *, is_batched: bool = False
) -> list[ModelCall]:
    """Return the calls that a response describes, or an empty list for any other value. This never raises.

    A response without readable usage gives a call whose tokens and cost are None.

    Args:
        value: An SDK's response or its JSON, an exception that carries one, or, with `model`, only its usage.
        model: The model's name. Default: the name in the response.
        provider: The provider whose prices apply. Default: the one that the response or the name identifies.
        is_batched: The response comes from a batch job.
    """
    if isinstance(value, BaseException):
        value = find(value, *_IN_ERROR)
    if value is None or isinstance(value, str | bytes | int | float | list):
        return []
    if is_raw_response(value) and find(value, "http_request.method") == "POST":
        return [ModelCall()]  # reading its usage could consume a stream
    usages = [usage for path in _USAGE if (usage := find(value, path)) is not None]
    name = model or find(value, *_MODEL, kind=str)
    name = name[:MODEL_CHARS_MAX] if name else None
    with suppress(Exception):  # a malformed response must not discard a step's result
        if responses := _responses_of_run(value):
            return [call for response in responses for call in calls_in(response, model, provider)]
        for usage in [*usages, value] if model else usages:
            if calls := _calls(value, usage, name, provider, is_batched):
                return calls
    return [ModelCall(name)] if name and _should_have_usage(value) else []


def _responses_of_run(value: object) -> list[object]:
    """Return the responses in the result of an agent's run, from Pydantic AI or the Agents SDK."""
    if type(value).__module__.startswith("pydantic_ai") and (messages := find(value, "new_messages")):
        return [message for message in messages() if message.kind == "response"]
    return find(value, "raw_responses", kind=list) or []


def _calls(
    response: object, usage: object, model: str | None, provider: str | None, is_batched: bool
) -> list[ModelCall]:
    if requests := find(usage, "request_usage_entries", kind=list):
        calls = [call for each in requests for call in _calls(None, each, model, provider, is_batched)]
        return calls + _fees(response, usage, model, provider)
    counts = counts_in(usage, model)
    if not (any(counts.values()) or (counts and amount(usage, "cost"))):  # frameworks default to zeros
        return [ModelCall(model)] if counts else []
    provider = provider or _provider_of(response)
    tiers = {
        "service_tier": find(response, *_TIER, kind=str),
        "speed": find(usage, "speed", kind=str),
    }
    is_batched = is_batched or find(usage, "service_tier") == "batch"
    cost = reported = _reported_cost(response, usage)
    if _is_from_pydantic_ai(response) and prices.is_local(
        model or "", provider
    ):  # it would use the same list
        cost = None
    if cost is None and model and not find(usage, "unmeasured_requests"):
        if is_batched:
            cost = prices._batch_price(model, provider=provider, **counts)
        else:
            cost = prices.list_price(model, provider=provider, tiers=tiers, **counts)
    tokens = [int(amount(counts, name) or 0) for name in ("input_tokens", "output_tokens")]
    calls = [ModelCall(model, tokens[0], tokens[1], cost)]
    for part in find(usage, "iterations", kind=list) or ():
        if reported is None and find(part, "type") in _UNCOUNTED_ITERATIONS:
            calls += _calls(None, part, find(part, "model") or model, provider, is_batched)
    if reported is None or _is_from_pydantic_ai(response):  # other reported costs include the tools
        calls += _fees(response, usage, model, provider)
    return calls


def _fees(response: object, usage: object, model: str | None, provider: str | None) -> list[ModelCall]:
    """Return the fees for hosted tools that the price of `usage` leaves out."""
    uses = hosted_tools._hosted_tool_uses(response, model or "")
    if amount(usage, "server_tool_use.web_search_requests", "web_searches") is not None:
        del uses[hosted_tools.WEB_SEARCH]
    fees = []
    for tool, count in uses.items():
        usd = None
        if model and tool in hosted_tools._TOOL_UNITS:
            counts: dict[str, Any] = {hosted_tools._TOOL_UNITS[tool]: count}
            usd = prices.list_price(model, provider=provider, **counts) or None  # 0 if the list lacks the fee
        name = model if usd else f"{tool} ({model or 'unknown'})"[:MODEL_CHARS_MAX]
        fees.append(ModelCall(name, 0, 0, usd, tool))
    return fees


def _is_from_pydantic_ai(response: object) -> bool:
    return type(response).__module__ == "pydantic_ai.messages"


def _reported_cost(response: object, usage: object) -> float | None:
    """Return the cost that the provider or a framework states, or None."""
    ticks = find(usage, "cost_in_usd_ticks", kind=int) or 0
    if ticks > 0:
        return float(ticks / _XAI_TICKS_PER_USD)
    cost = amount(usage, "cost", "cost.total_cost")
    if cost is not None:
        # With the customer's own key, OpenRouter's `cost` is only its fee.
        upstream = amount(usage, "cost_details.upstream_inference_cost") if find(usage, "is_byok") else 0
        return None if upstream is None else float(cost + upstream)
    if _is_from_pydantic_ai(response):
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
    name = find(response, *_PROVIDER, kind=str) or ""
    fingerprint = find(response, *_FINGERPRINT, kind=str) or ""
    if name in prices.LOCAL_SERVERS or _LOCAL_FINGERPRINT.fullmatch(fingerprint):
        return prices.LOCAL
    named = prices.provider_id(name)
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
