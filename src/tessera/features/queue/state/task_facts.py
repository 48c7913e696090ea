"""Copy the columns that `TaskFacts` declares between rows, requests, responses and export entries."""

from __future__ import annotations

from typing import Any, Final

from msgspec import UNSET

from tessera.features.queue.rows import TaskFacts

_NONE: Final[dict[str, Any]] = dict.fromkeys(TaskFacts.__struct_fields__)


def given(source: object) -> dict[str, Any]:
    """Return the facts for which a row or a model has a value, as arguments for a model."""
    found = {}
    for name in _NONE:
        value = getattr(source, name, None)
        if value is not None and value is not UNSET:
            found[name] = value
    return found


def stored(source: object, defaults: dict[str, Any] = _NONE) -> dict[str, Any]:
    """Return all facts, as arguments for a row. Those that `source` lacks come from `defaults`."""
    return defaults | given(source)
