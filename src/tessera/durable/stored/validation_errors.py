"""Keep the details of a Pydantic `ValidationError` across replays.

Task functions often quote `error.errors()` to a model, to have it repair its output. Pydantic keeps these
details outside the exception's attributes, so a rebuilt exception would list no problems.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

_CAUSES: Final = {"value_error": ValueError, "assertion_error": AssertionError}  # raised by validators
_OPTIONAL_PARTS: Final = {"include_url": "url", "include_context": "ctx", "include_input": "input"}


def describe_validation(error: Any) -> dict[str, str] | None:
    """Return the title and problems of a `ValidationError`, or None for any other exception."""
    if hasattr(error, "from_exception_data") and hasattr(error, "error_count"):
        with suppress(ValueError):  # an input cannot be converted to JSON
            return {"title": error.title, "problems": error.json()}
    return None


def validation_members(details: Mapping[str, str] | None) -> dict[str, Any]:
    """Return the members for a subclass of `ValidationError` that reports the recorded `details`."""
    if details is None:
        return {}

    def problems(**options: bool) -> list[dict[str, Any]]:
        omitted = {part for option, part in _OPTIONAL_PARTS.items() if not options.get(option, True)}
        listed = json.loads(details["problems"])
        return [{part: value for part, value in each.items() if part not in omitted} for each in listed]

    def errors(_: object, **options: bool) -> list[dict[str, Any]]:
        listed = problems(**options)
        for each in listed:
            each["loc"] = tuple(each["loc"])
            if each["type"] in _CAUSES and "error" in each.get("ctx", ()):
                each["ctx"]["error"] = _CAUSES[each["type"]](each["ctx"]["error"])
        return listed

    def as_json(_: object, *, indent: int | None = None, **options: bool) -> str:
        separators = (",", ":") if indent is None else None
        return json.dumps(problems(**options), indent=indent, separators=separators, ensure_ascii=False)

    return {
        "title": details["title"],
        "errors": errors,
        "error_count": lambda _: len(problems()),
        "json": as_json,
    }
