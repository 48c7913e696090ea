"""Tasks that are added in words. A command reads the words on stdin, and what it prints is the result.

A label marks such a task, because a JSON task may have the same input and its worker still expects JSON.
Like any label, it survives retries and exports. Children do not inherit it: their inputs are JSON. The task's
input, its *brief*, is `{"do": WORDS}`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from tessera.core import needs
from tessera.core.errors import InvalidRequest
from tessera.core.secret_names import holds_secret

DEFAULT_KIND: Final = "task"
LABEL: Final = "tessera.format"
TEXT: Final = "text"
ROW_LABEL: Final = "tessera.row"  # identifies the row of a sheet that a task came from
WORDS: Final = "do"  # the field of the input, as in plans
PLAN_ITEM: Final = "plan_item"  # the field that says where in a plan the words came from
_BOOKKEEPING: Final = (PLAN_ITEM, "forge_issue", "not_landed", "tessera_call")  # fields that a team adds
_TITLES: Final = ("title", "subject")
# Stored tasks keep these wordings, so a new wording needs a further alternative.
_DELEGATED: Final = r".{1,300} wrote this task, not a person\..*\n\n((?:>.*\n?)+)"
_PLAN_CONTEXT: Final = (
    r"\n\n(?:Plan: .* \(do only|Section: |Item: |It is a part of: |Background from the plan)"
)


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
    pairs = needs.without_mark(labels).items()
    return {key: value for key, value in pairs if (key, value) != (LABEL, TEXT) and key != ROW_LABEL}


def own_words(brief: Any) -> tuple[str, str]:
    """Return the title and the body of any decoded input, as its author wrote them.

    This omits credentials, and what unrelated tasks have in common: field names, and all that delegation or a
    team adds. Without a field for the title, it is the first line of a task in words, or else empty.
    """
    if not isinstance(brief, dict):
        return "", "\n".join(_values(brief))
    remaining = {name: value for name, value in brief.items() if name not in _BOOKKEEPING}
    title_field = next((name for name in _TITLES if isinstance(remaining.get(name), str)), None)
    title = remaining.pop(title_field) if title_field else ""
    words = _unquoted(remaining.pop(WORDS)) if isinstance(remaining.get(WORDS), str) else ""
    if PLAN_ITEM in brief:
        words = re.split(_PLAN_CONTEXT, words, maxsplit=1)[0]
    if not title:
        title, _, words = words.strip().partition("\n")
    return " ".join(title.split()), "\n".join([words, *_values(remaining)]).strip()


def _unquoted(words: str) -> str:
    delegated = re.match(_DELEGATED, words)
    return re.sub(r"(?m)^> ?", "", delegated[1]) if delegated else words


def _values(document: Any) -> Iterator[str]:
    """Yield the strings and numbers of a JSON value in order, however deeply it is nested."""
    pending = [document]
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            pending += [item for name, item in reversed(value.items()) if not holds_secret(name, item)]
        elif isinstance(value, list):
            pending += reversed(value)
        elif value is not None and not isinstance(value, bool):
            yield str(value)
