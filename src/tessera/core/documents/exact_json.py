"""Parse user-written JSON strictly, rejecting duplicate keys, NaN and infinity."""

from __future__ import annotations

import json
from typing import Any, Final, NoReturn


def document(text: str) -> Any:
    """Parse exactly one JSON document. Raises `ValueError` or `RecursionError` if it is invalid.

    Duplicate keys are an error, because there is no way to know which value the author intended.
    """
    return decoder.decode(text)


def reject_constant(word: str) -> NoReturn:
    """Raise `ValueError` for NaN or infinity, which Python's parser would otherwise accept."""
    raise ValueError(f"{word} is not a valid JSON value")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        names = [name for name, _ in pairs]
        duplicate = next(name for name in fields if names.count(name) > 1)
        raise ValueError(f"duplicate key {duplicate[:40]!r}")
    return fields


decoder: Final = json.JSONDecoder(parse_constant=reject_constant, object_pairs_hook=_object)
