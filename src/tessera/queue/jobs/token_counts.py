"""Count the tokens in the usage of a model job."""

from __future__ import annotations

from typing import Final

import msgspec

# Usage fields that do not overlap, so that their sum is the total number of tokens.
TOKENS: Final = (
    "input_tokens",
    "output_tokens",
    "cache_creation_input_tokens",
    "cache_read_input_tokens",
)


def tokens_in(usage: str) -> int:
    """Return the number of tokens in an LLM call's usage JSON.

    Uses the `total_tokens` field if it is present. Otherwise adds up the fields listed in `TOKENS`.
    """
    fields = msgspec.json.decode(usage)
    total = fields.get("total_tokens")
    numbers = [total] if isinstance(total, int) else [fields.get(name) for name in TOKENS]
    return sum(number for number in numbers if isinstance(number, int))
