"""Compute the cost of model calls from the price list that `genai-prices` bundles. Nothing is downloaded."""

from __future__ import annotations

import sys
import threading
from contextlib import suppress
from functools import cache
from typing import Final

from tessera.worker import reports

_SDKS: Final = ("openai", "anthropic", "google.genai", "litellm", "pydantic_ai")


def usd(model: str, **tokens: int) -> float | None:
    """Return the list price of a call, or None if the model has none.

    `tokens` has `input_tokens`, including cached ones, `output_tokens`, and optionally `cache_read_tokens`
    and `cache_write_tokens`.
    """
    from genai_prices import Usage, calc_price

    # Routers and frameworks put the provider before the name.
    for name in dict.fromkeys((model, model.rpartition("/")[2], model.partition(":")[2])):
        with suppress(Exception):  # an unknown model or inconsistent counts must not discard a step's result
            return float(calc_price(Usage(**tokens), name).total_price)
    return None


@cache
def load_soon() -> None:
    """Load the price list in the background if a model's SDK is in use. It takes a moment."""
    if any(name in sys.modules for name in _SDKS):
        threading.Thread(target=lambda: usd("gpt-4o", input_tokens=1), name="tessera-prices").start()


@cache
def warn_of_unpriced(model: str) -> None:
    """Log once that a budget in dollars cannot count a model."""
    reports.log.warning(
        "The model %s has no known price, so a budget in dollars does not count its calls. Report their cost "
        "with tessera.durable.record_cost, or set budget_tokens",
        model,
    )
