"""Text that somebody else wrote: read strictly, shown harmlessly, cut cleanly."""

from __future__ import annotations

from typing import Any


def json_value(text: str) -> Any:
    """The value of exactly one JSON document. Raises ValueError or RecursionError for anything else; NaN and
    infinities, which Python's parser would let through, are something else.
    """
    import json  # here, for a claim reads none

    from tessera.core.exact_json import refuse_constant

    return json.loads(text, parse_constant=refuse_constant)


def visible(text: str) -> str:
    """The text with control, direction and other unprintable characters written as escapes; newlines stay."""
    return "".join(
        char if char.isprintable() or char == "\n" else char.encode("unicode_escape").decode()
        for char in text
    )


def shortened(text: str, width: int) -> str:
    """One visible line of at most `width` characters."""
    line = visible(" ".join(text.split()))
    return line if len(line) <= width else line[: width - 1] + "…"
