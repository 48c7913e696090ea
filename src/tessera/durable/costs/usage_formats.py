"""Read the counts in a response's usage with the extractors of `genai-prices`.

An extractor needs to be told the API, and expects its JSON. This module recognises the API by its field
names, and presents an SDK's objects as that JSON.
"""

from __future__ import annotations

import re
from collections import ChainMap, UserDict
from collections.abc import Mapping
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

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


def find_usage(value: Any, *paths: str, kind: Any = object) -> Any:
    """Return the first `kind` at one of the dotted `paths` through attributes and keys, or None."""
    is_mapping = issubclass(type(value), Mapping)
    for path in paths:
        name, _, rest = path.partition(".")
        try:
            found = value.get(name) if is_mapping else getattr(value, name, None)
            if found is not None and rest:
                found = find_usage(found, rest, kind=kind)
            if found is not None and isinstance(found, kind):
                return found
        except Exception:  # noqa: S112 - a property can raise anything, and `suppress` would slow every step
            continue
    return None


def usage_amount(value: object, *paths: str) -> Any:
    """Return the number at one of `paths` if it can be a count or a cost, or None."""
    number = find_usage(value, *paths, kind=(int, float, Decimal))
    return number if number is not None and type(number) is not bool and 0 <= float(number) < 2**31 else None


class _AsJson(UserDict[str, Any]):
    """Looks up the fields of an SDK's object, or of its dump, by their names in the API's JSON."""

    def __init__(self, source: object) -> None:
        super().__init__(_source=source)

    def __missing__(self, name: str) -> Any:
        snake_case = re.sub("(?=[A-Z])", "_", name).lower()
        value = find_usage(self["_source"], name, snake_case, _SYNONYMS.get(name, name))
        if value is None:
            raise KeyError(name)
        if isinstance(value, list):
            return [_AsJson(item) for item in value]
        return value if isinstance(value, str | int | float) else _AsJson(value)

    get = Mapping.get  # since Python 3.12, `UserDict.get` ignores `__missing__`


def counts_in(usage: object, model: str | None) -> dict[str, Any]:
    """Return the counts in `usage`, named as in `genai-prices`. It is empty if the format is unknown."""
    fields = _AsJson(usage)
    markers = [path for path in _FORMATS if usage_amount(fields, path) is not None]
    if not markers:
        return {}
    from genai_prices.data_snapshot import get_snapshot

    complete = ChainMap(fields, _DEFAULTS)
    body = {"usage": complete, "usageMetadata": complete, "response": {"usage": complete}}
    added = {name: count for path, name in _FRAMEWORK_COUNTS.items() if (count := usage_amount(usage, path))}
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
    reasoning = usage_amount(usage, "completion_tokens_details.reasoning_tokens") or 0
    if total := usage_amount(usage, "total_tokens"):
        return bool(reasoning and total == usage["prompt_tokens"] + usage["completion_tokens"] + reasoning)
    return (model or "").startswith("grok")
