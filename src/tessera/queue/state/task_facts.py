"""Copy the columns that `TaskFacts` declares between rows, requests, responses and export entries."""

from __future__ import annotations

from typing import Any, Final

from msgspec import UNSET

from tessera.queue.rows import TaskFacts

FACT_NAMES: Final = TaskFacts.__struct_fields__


def facts_by_name(row: TaskFacts) -> dict[str, Any]:
    """Return the facts that are not null, as keyword arguments for a model."""
    return {name: value for name in FACT_NAMES if (value := getattr(row, name)) is not None}


def fact_values(source: object, parent: TaskFacts | None = None) -> list[Any]:
    """Return a model's or a row's facts, in the order of `FACT_NAMES`. `parent` fills any gaps."""
    values = []
    for name in FACT_NAMES:
        value = getattr(source, name, None)
        values.append(getattr(parent, name, None) if value is None or value is UNSET else value)
    return values
