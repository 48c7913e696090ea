"""Find the model calls that a response describes, and price each of them.

Prices come from the list that `genai-prices` bundles. Nothing is downloaded. A *hosted tool*, such as a web
search, is one that the provider runs and bills in addition to the tokens.

The extractors of `genai-prices` read the token counts. Each needs to be told the API, and expects its JSON.
This module recognises the API by its field names, and presents an SDK's objects as that JSON.
"""

from __future__ import annotations

import re
import sys
import threading
from collections import ChainMap, Counter, UserDict
from collections.abc import Mapping
from contextlib import suppress
from decimal import Decimal
from functools import cache
from typing import Any, Final

from msgspec import Struct

from tessera.core.limits import MODEL_CHARS_MAX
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
_SDKS: Final = ("openai", "anthropic", "google.genai", "litellm", "pydantic_ai")
_BEDROCK_ID: Final = re.compile(r"^([a-z-]+\.)?(anthropic|deepseek|mistral|openai)\.|^arn:aws:bedrock:")
LOCAL: Final = "local"  # in place of a provider: the user's own server, which has no list price
LOCAL_SERVERS: Final = ("ollama", "ollama_chat", "vllm", "hosted_vllm", "lm_studio", "llamafile", LOCAL)
_LOCAL_NAME: Final = re.compile(
    r":(latest|e?[\d.x]+[bm])(-|$)|gguf", re.IGNORECASE
)  # Ollama's tags, or a file
WEB_SEARCH: Final = "web search"
FILE_SEARCH: Final = "file search"
_TOOL_UNITS: Final = {WEB_SEARCH: "web_searches", FILE_SEARCH: "storage_searches"}  # in the price list
# The billed tools, by the names that providers and frameworks give to their calls.
_TOOLS: Final = {
    "web_search": WEB_SEARCH,
    "google_search": WEB_SEARCH,
    "file_search": FILE_SEARCH,
    "x_search": "X search",
    "google_maps": "maps",
    "retrieval": "retrieval",
    "image_generation": "image generation",
    "code_interpreter": "container",
    "code_execution": "container",
    "bash_code_execution": "container",
    "text_editor_code_execution": "container",
}
_ITEMS: Final = ("output", "content", "parts", "additional_kwargs.tool_outputs")
_BILLED_PER_PROMPT: Final = ("gemini-1", "gemini-2")  # later models are billed per query
_ALWAYS_SEARCHING: Final = ("-search-preview", "-search-api")
# A count that identifies a format, with the provider and flavor of its extractor. The first match applies.
_FORMATS: Final = {
    "promptTokenCount": ("google", "default"),
    "candidatesTokenCount": ("google", "default"),
    "cached_prompt_text_tokens": ("x-ai", "default"),
    "num_search_queries": ("perplexity", "default"),
    "prompt_tokens": ("openai", "chat"),
    "completion_tokens": ("openai", "chat"),
    "input_tokens_details.image_tokens": ("openai", "images"),
    "input_token_details.text_tokens": ("openai", "realtime"),
    "input_tokens_details.cached_tokens": ("openai", "responses"),
    "input_tokens": ("anthropic", "default"),
    "output_tokens": ("anthropic", "default"),
    "inputTokens": ("aws", "default"),
    "billed_units.input_tokens": ("cohere", "default"),
}
# Gemini's Interactions API reports the same counts as `generateContent`, under other names.
_SYNONYMS: Final = {
    "promptTokenCount": "total_input_tokens",
    "candidatesTokenCount": "total_output_tokens",
    "thoughtsTokenCount": "total_thought_tokens",
    "cachedContentTokenCount": "total_cached_tokens",
    "toolUsePromptTokenCount": "total_tool_use_tokens",
    "promptTokensDetails": "input_tokens_by_modality",
    "candidatesTokensDetails": "output_tokens_by_modality",
    "cacheTokensDetails": "cached_tokens_by_modality",
    "toolUsePromptTokensDetails": "tool_use_tokens_by_modality",
    "tokenCount": "tokens",
}
# What LiteLLM, LangChain and Pydantic AI add to a format. No extractor reads these.
_FRAMEWORK_COUNTS: Final = {
    "cache_read_input_tokens": "cache_read_tokens",
    "cache_creation_input_tokens": "cache_write_tokens",
    "input_token_details.cache_read": "cache_read_tokens",
    "input_token_details.cache_creation": "cache_write_tokens",
    "input_token_details.ephemeral_5m_input_tokens": "cache_write_5m_tokens",
    "input_token_details.ephemeral_1h_input_tokens": "cache_write_1h_tokens",
    "cache_write_1h_tokens": "cache_write_1h_tokens",
    "cache_read_tokens": "cache_read_tokens",
    "cache_write_tokens": "cache_write_tokens",
}
# Extractors require both directions, but an embedding, for example, has no output.
_DEFAULTS: Final = dict.fromkeys(("input_tokens", "output_tokens", "prompt_tokens", "completion_tokens"), 0)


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
        value = field_at(value, *_IN_ERROR)
    if value is None or isinstance(value, str | bytes | int | float | list):
        return []
    if is_raw_response(value) and field_at(value, "http_request.method") == "POST":
        return [ModelCall()]  # reading its usage could consume a stream
    usages = [usage for path in _USAGE if (usage := field_at(value, path)) is not None]
    name = model or field_at(value, *_MODEL, kind=str)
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
    if type(value).__module__.startswith("pydantic_ai") and (messages := field_at(value, "new_messages")):
        return [message for message in messages() if message.kind == "response"]
    return field_at(value, "raw_responses", kind=list) or []


def _calls(
    response: object, usage: object, model: str | None, provider: str | None, is_batched: bool
) -> list[ModelCall]:
    if requests := field_at(usage, "request_usage_entries", kind=list):
        calls = [call for request in requests for call in _calls(None, request, model, provider, is_batched)]
        return calls + _fees(response, usage, model, provider)
    counts = _counts_in(usage, model)
    if not (any(counts.values()) or (counts and _amount(usage, "cost"))):  # frameworks default to zeros
        return [ModelCall(model)] if counts else []
    provider = provider or _provider_of(response)
    tiers = {
        "service_tier": field_at(response, *_TIER, kind=str),
        "speed": field_at(usage, "speed", kind=str),
    }
    is_batched = is_batched or field_at(usage, "service_tier") == "batch"
    cost = reported = _reported_cost(response, usage)
    if _is_from_pydantic_ai(response) and _is_local(model or "", provider):  # it would use the same list
        cost = None
    if cost is None and model and not field_at(usage, "unmeasured_requests"):
        if is_batched:
            cost = _batch_price(model, provider=provider, **counts)
        else:
            cost = list_price(model, provider=provider, tiers=tiers, **counts)
    tokens = [int(_amount(counts, name) or 0) for name in ("input_tokens", "output_tokens")]
    calls = [ModelCall(model, tokens[0], tokens[1], cost)]
    for part in field_at(usage, "iterations", kind=list) or ():
        if reported is None and field_at(part, "type") in _UNCOUNTED_ITERATIONS:
            calls += _calls(None, part, field_at(part, "model") or model, provider, is_batched)
    if reported is None or _is_from_pydantic_ai(response):  # other reported costs include the tools
        calls += _fees(response, usage, model, provider)
    return calls


def _fees(response: object, usage: object, model: str | None, provider: str | None) -> list[ModelCall]:
    """Return the fees for hosted tools that the price of `usage` leaves out."""
    uses = _hosted_tool_uses(response, model or "")
    if _amount(usage, "server_tool_use.web_search_requests", "web_searches") is not None:
        del uses[WEB_SEARCH]
    fees = []
    for tool, count in uses.items():
        usd = None
        if model and tool in _TOOL_UNITS:
            counts: dict[str, Any] = {_TOOL_UNITS[tool]: count}
            usd = list_price(model, provider=provider, **counts) or None  # 0 if the list lacks the fee
        name = model if usd else f"{tool} ({model or 'unknown'})"[:MODEL_CHARS_MAX]
        fees.append(ModelCall(name, 0, 0, usd, tool))
    return fees


def _is_from_pydantic_ai(response: object) -> bool:
    return type(response).__module__ == "pydantic_ai.messages"


def _reported_cost(response: object, usage: object) -> float | None:
    """Return the cost that the provider or a framework states, or None."""
    ticks = field_at(usage, "cost_in_usd_ticks", kind=int) or 0
    if ticks > 0:
        return float(ticks / _XAI_TICKS_PER_USD)
    cost = _amount(usage, "cost", "cost.total_cost")
    if cost is not None:
        # With the customer's own key, OpenRouter's `cost` is only its fee.
        upstream = _amount(usage, "cost_details.upstream_inference_cost") if field_at(usage, "is_byok") else 0
        return None if upstream is None else float(cost + upstream)
    if _is_from_pydantic_ai(response):
        with suppress(LookupError, ValueError):  # the model has no known price
            return float(field_at(response, "cost")().total_price)
    return _amount(response, "_hidden_params.response_cost") or None  # LiteLLM reports an unknown price as 0


def _provider_of(response: object) -> str | None:
    """Return the provider that a response identifies, or None."""
    for path, provider in _PROVIDER_FIELDS.items():
        if field_at(response, path) is not None:
            return provider
    if field_at(response, "provider", kind=str) and str(field_at(response, "id")).startswith("gen-"):
        return "openrouter"
    name = field_at(response, *_PROVIDER, kind=str) or ""
    fingerprint = field_at(response, *_FINGERPRINT, kind=str) or ""
    if name in LOCAL_SERVERS or _LOCAL_FINGERPRINT.fullmatch(fingerprint):
        return LOCAL
    named = _provider_id(name)
    return None if named == "openai" else named  # frameworks use this name for any compatible server


def _should_have_usage(value: object) -> bool:
    """Return True if a value that names a model is a finished response, not the application's own data."""
    if field_at(value, "status", kind=str) in ("queued", "in_progress"):
        return False
    return (
        field_at(value, "object", kind=str) in ("chat.completion", "text_completion", "response")
        or field_at(value, "response_metadata", kind=dict) is not None
        or not isinstance(field_at(value, *_USAGE), str | int | float | list | None)
        or any(
            field_at(candidate, "content.parts", kind=list)
            for candidate in field_at(value, "candidates", kind=list) or ()
        )
    )


# List prices


def list_price(
    model: str, *, provider: str | None = None, tiers: dict[str, str] | None = None, **tokens: Any
) -> float | None:
    """Return the list price of one call, or None if it has none or depends on an unknown provider.

    Args:
        model: The model's name, which may start with its provider, as in `groq/NAME` or `groq:NAME`.
        provider: The provider whose prices apply.
        tiers: What selects other prices than the standard ones, such as `service_tier`.
        tokens: `input_tokens`, including cached ones, `output_tokens`, and other counts of `genai-prices`.
    """
    from genai_prices import Usage, calc_price
    from genai_prices.data_snapshot import get_snapshot

    if model.endswith(":free"):  # OpenRouter's free variants, which the list may match to the paid model
        return 0.0
    if provider is None and _BEDROCK_ID.match(model):  # the list would also match it to the maker's prices
        provider = "aws"
    prefix, *rest = re.split("[/:]", model, maxsplit=1)
    if _is_local(model, provider):
        return None
    # Ways to read the name, most specific first. For the provider None, the list uses the model's maker.
    readings: list[list[tuple[str, str | None]]] = (
        [[(name, provider)] for name in (model, *rest)]
        if provider
        else [
            [(name, prefix) for name in rest],
            [(model, None)],
            [(model, listed.id) for listed in get_snapshot().providers],
            [(name, None) for name in (model.rpartition("/")[2], model.partition(":")[2])],
        ]
    )
    if provider == "openrouter":  # it passes on the price of the maker, whose name is the prefix
        readings.append([(name, prefix) for name in rest])
    for candidates in readings:
        prices = set()
        for name, seller in candidates:
            with suppress(Exception):  # an unknown model or inconsistent counts must not discard a result
                prices.add(
                    calc_price(Usage(**tokens), name, provider_id=seller, price_context=tiers).total_price
                )
        if prices:
            return float(prices.pop()) if len(prices) == 1 else None
    return None


def _batch_price(model: str, *, provider: str | None, **tokens: Any) -> float | None:
    """Return the price of one call in a batch job, or None if the list has only the standard price."""
    price = list_price(model, provider=provider, tiers={"processing": "batch"}, **tokens)
    return None if price and price == list_price(model, provider=provider, **tokens) else price


def _is_local(model: str, provider: str | None) -> bool:
    """Return True if the provider, or else the model's name, shows that the user runs the model."""
    if provider:
        return provider in LOCAL_SERVERS
    return re.split("[/:]", model)[0] in LOCAL_SERVERS or bool(_LOCAL_NAME.search(model))


def _provider_id(name: str) -> str | None:
    """Return the price list's id for a provider, such as `aws` for `bedrock`, or None if it is not listed."""
    from genai_prices.data_snapshot import find_provider_by_id, get_snapshot

    return getattr(find_provider_by_id(get_snapshot().providers, name), "id", None)


@cache
def preload_prices() -> None:
    """Load the price list in the background if a model's SDK is in use. It takes a moment."""
    if any(name in sys.modules for name in _SDKS):
        threading.Thread(target=lambda: list_price("gpt-4o", input_tokens=1), name="tessera-prices").start()


# Hosted tools


def _hosted_tool_uses(response: object, model: str) -> Counter[str]:
    """Return the number of billed uses of each tool in a response."""
    if "gemini" in model:
        # A unary `+` drops the zero counts from a `Counter`.
        return +_gemini_uses(response, model)
    uses = _called_tools(response)
    if searches := _amount(response, "tool_usage.web_search.num_requests"):
        uses[WEB_SEARCH] = searches
    elif searches == 0:  # any searches were discounted, at a price that the response does not state
        uses["discounted search"] = uses.pop(WEB_SEARCH, 0)
    if any(suffix in model for suffix in _ALWAYS_SEARCHING):
        uses[WEB_SEARCH] = 1
    is_preview = any("web_search_preview" in str(field_at(tool, "type")) for tool in _list(response, "tools"))
    if is_preview and model.startswith("gpt-4"):  # the listed price covers it only for reasoning models
        uses["search preview"] = uses.pop(WEB_SEARCH, 0)
    return +uses


def _called_tools(response: object) -> Counter[str]:
    items = (item for path in _ITEMS for item in _list(response, path))
    return Counter(filter(None, map(_tool_of, items)))


def _tool_of(item: object) -> str | None:
    """Return the billed tool that a part of a response calls, or None."""
    kind = field_at(item, "type", "part_kind", kind=str) or ""
    is_reading = field_at(item, "action.type", "args.type") in ("open_page", "find_in_page", "find")
    if is_reading or field_at(item, "status") == "failed":
        return None
    if kind == "shell_call":
        return "container" if field_at(item, "environment.container_id") else None
    if kind in ("server_tool_use", "server_tool_call", "builtin-tool-call"):
        return _TOOLS.get(field_at(item, "name", "tool_name", kind=str))
    return _TOOLS.get(kind.removesuffix("_call")) if kind.endswith("_call") else None


def _gemini_uses(response: object, model: str) -> Counter[str]:
    """Count Gemini's grounding. Its code execution and file search cost only tokens."""
    uses: Counter[str] = Counter()
    for tool in _list(response, "usage.grounding_tool_count"):
        uses[_TOOLS.get(field_at(tool, "type"), "grounding")] += _amount(tool, "count") or 0
    for holder in (*_list(response, "candidates"), field_at(response, "response_metadata")):
        grounding = field_at(holder, "grounding_metadata", "groundingMetadata")
        web_queries = _list(grounding, "web_search_queries", "webSearchQueries")
        image_queries = _list(grounding, "image_search_queries", "imageSearchQueries")
        sources = _list(grounding, "grounding_chunks", "groundingChunks")
        queries = len({*web_queries} - {""}) + len({*image_queries} - {""})
        if not queries and any(field_at(source, "web") for source in sources):
            uses["grounding"] += 1
        uses[WEB_SEARCH] += queries
        uses["maps"] += any(field_at(source, "maps") for source in sources)
        uses["retrieval"] += len(_list(grounding, "retrieval_queries", "retrievalQueries"))
    if not uses.total():  # without counts, the calls show only that there is a fee
        kinds = [field_at(step, "type") for step in _list(response, "steps", "outputs")]
        uses["grounding"] = kinds.count("google_search_call") + kinds.count("google_maps_call")
    if any(prefix in model for prefix in _BILLED_PER_PROMPT):
        uses[WEB_SEARCH] = min(uses[WEB_SEARCH], 1)
    return uses


def _list(value: object, *paths: str) -> list[Any]:
    return field_at(value, *paths, kind=list) or []


# Reading the counts in a response


def field_at(value: Any, *paths: str, kind: Any = object) -> Any:
    """Return the first `kind` at one of the dotted `paths` through attributes and keys, or None."""
    is_mapping = issubclass(type(value), Mapping)
    for path in paths:
        name, _, rest = path.partition(".")
        try:
            field = value.get(name) if is_mapping else getattr(value, name, None)
            if field is not None and rest:
                field = field_at(field, rest, kind=kind)
            if field is not None and isinstance(field, kind):
                return field
        except Exception:  # noqa: S112 - a property can raise anything, and `suppress` would slow every step
            continue
    return None


def _amount(value: object, *paths: str) -> Any:
    """Return the number at one of `paths` if it can be a count or a cost, or None."""
    number = field_at(value, *paths, kind=(int, float, Decimal))
    return number if number is not None and type(number) is not bool and 0 <= float(number) < 2**31 else None


class _AsJson(UserDict[str, Any]):
    """Looks up the fields of an SDK's object, or of its dump, by their names in the API's JSON."""

    def __init__(self, source: object) -> None:
        super().__init__(_source=source)

    def __missing__(self, name: str) -> Any:
        snake_case = re.sub("(?=[A-Z])", "_", name).lower()
        value = field_at(self["_source"], name, snake_case, _SYNONYMS.get(name, name))
        if value is None:
            raise KeyError(name)
        if isinstance(value, list):
            return [_AsJson(item) for item in value]
        return value if isinstance(value, str | int | float) else _AsJson(value)

    get = Mapping.get  # since Python 3.12, `UserDict.get` ignores `__missing__`


def _counts_in(usage: object, model: str | None) -> dict[str, Any]:
    """Return the counts in `usage`, named as in `genai-prices`. It is empty if the format is unknown."""
    fields = _AsJson(usage)
    markers = [path for path in _FORMATS if _amount(fields, path) is not None]
    if not markers:
        return {}
    from genai_prices.data_snapshot import get_snapshot

    complete = ChainMap(fields, _DEFAULTS)
    body = {"usage": complete, "usageMetadata": complete, "response": {"usage": complete}}
    added = {name: count for path, name in _FRAMEWORK_COUNTS.items() if (count := _amount(usage, path))}
    if written := added.get("cache_write_5m_tokens", 0) + added.get("cache_write_1h_tokens", 0):
        added.setdefault("cache_write_tokens", written)
    counts = {}
    for provider, flavor in map(_FORMATS.__getitem__, markers):
        if flavor == "chat" and _excludes_reasoning(complete, model):
            provider = "x-ai"
        with suppress(ValueError):
            counts = vars(get_snapshot().extract_usage(body, provider, api_flavor=flavor).usage) | added
        if any(counts.values()):  # some gateways fill the fields of a second format with zeros
            break
    return counts


def _excludes_reasoning(usage: Mapping[str, Any], model: str | None) -> bool:
    """Return True if `completion_tokens` leaves out reasoning, as at xAI, but not at its resellers."""
    reasoning = _amount(usage, "completion_tokens_details.reasoning_tokens") or 0
    if total := _amount(usage, "total_tokens"):
        return bool(reasoning and total == usage["prompt_tokens"] + usage["completion_tokens"] + reasoning)
    return (model or "").startswith("grok")
