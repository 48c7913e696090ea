"""Compute the cost of model calls from the price list that `genai-prices` bundles. Nothing is downloaded."""

from __future__ import annotations

import re
import sys
import threading
from contextlib import suppress
from functools import cache
from typing import Any, Final

_SDKS: Final = ("openai", "anthropic", "google.genai", "litellm", "pydantic_ai")
_BEDROCK_ID: Final = re.compile(r"^([a-z-]+\.)?(anthropic|deepseek|mistral|openai)\.|^arn:aws:bedrock:")
LOCAL: Final = "local"  # in place of a provider: the user's own server, which has no list price
LOCAL_SERVERS: Final = ("ollama", "ollama_chat", "vllm", "hosted_vllm", "lm_studio", "llamafile", LOCAL)
_LOCAL_NAME: Final = re.compile(
    r":(latest|e?[\d.x]+[bm])(-|$)|gguf", re.IGNORECASE
)  # Ollama's tags, or a file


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
    if is_local(model, provider):
        return None
    # Ways to read the name, most specific first. For the provider None, the list uses the model's maker.
    readings: list[list[tuple[str, str | None]]] = (
        [[(name, provider)] for name in (model, *rest)]
        if provider
        else [
            [(name, prefix) for name in rest],
            [(model, None)],
            [(model, each.id) for each in get_snapshot().providers],
            [(name, None) for name in (model.rpartition("/")[2], model.partition(":")[2])],
        ]
    )
    if provider == "openrouter":  # it passes on the price of the maker, whose name is the prefix
        readings.append([(name, prefix) for name in rest])
    for candidates in readings:
        found = set()
        for name, seller in candidates:
            with suppress(Exception):  # an unknown model or inconsistent counts must not discard a result
                found.add(
                    calc_price(Usage(**tokens), name, provider_id=seller, price_context=tiers).total_price
                )
        if found:
            return float(found.pop()) if len(found) == 1 else None
    return None


def _batch_price(model: str, *, provider: str | None, **tokens: Any) -> float | None:
    """Return the price of one call in a batch job, or None if the list has only the standard price."""
    price = list_price(model, provider=provider, tiers={"processing": "batch"}, **tokens)
    return None if price and price == list_price(model, provider=provider, **tokens) else price


def is_local(model: str, provider: str | None) -> bool:
    """Return True if the provider, or else the model's name, shows that the user runs the model."""
    if provider:
        return provider in LOCAL_SERVERS
    return re.split("[/:]", model)[0] in LOCAL_SERVERS or bool(_LOCAL_NAME.search(model))


def provider_id(name: str) -> str | None:
    """Return the price list's id for a provider, such as `aws` for `bedrock`, or None if it is not listed."""
    from genai_prices.data_snapshot import find_provider_by_id, get_snapshot

    return getattr(find_provider_by_id(get_snapshot().providers, name), "id", None)


@cache
def preload_prices() -> None:
    """Load the price list in the background if a model's SDK is in use. It takes a moment."""
    if any(name in sys.modules for name in _SDKS):
        threading.Thread(target=lambda: list_price("gpt-4o", input_tokens=1), name="tessera-prices").start()
