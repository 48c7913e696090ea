"""Tasks that are added in words. A command reads the words on stdin, and what it prints is the result.

A label marks such a task, because a JSON task may have the same input and its worker still expects JSON.
Like any label, it survives retries and exports. Children do not inherit it: their inputs are JSON.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from tessera.core.errors import InvalidRequest

DEFAULT_KIND: Final = "task"
LABEL: Final = "tessera.format"
TEXT: Final = "text"
WORDS: Final = "do"  # the field of the input, as in plans
PLAN_ITEM: Final = "plan_item"  # the field that says where in a plan the words came from


def fields(words: str, labels: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Return the `brief` and `labels` of a task in words. Raise `InvalidRequest` if there are no words."""
    if not words.strip():
        raise InvalidRequest("the task is empty: describe what should be done")
    return {"brief": {WORDS: words}, "labels": {**(labels or {}), LABEL: TEXT}}


def is_text(labels: object) -> bool:
    """Return True if a task with these labels was added in words. `labels` may be None or unset."""
    return isinstance(labels, Mapping) and labels.get(LABEL) == TEXT


def words_of(brief: object, labels: object) -> str | None:
    """Return the words of a task, or None if it is a JSON task or an edit has given it other fields."""
    if not is_text(labels) or not isinstance(brief, dict) or brief.keys() - {PLAN_ITEM} != {WORDS}:
        return None
    words = brief[WORDS]
    return words if isinstance(words, str) else None


def without_mark(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that the user chose, which are the ones to display and to pass on to children."""
    return {key: value for key, value in labels.items() if (key, value) != (LABEL, TEXT)}
