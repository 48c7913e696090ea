"""Score the similarity between a query and a reflex's trigger or a dead task, using rapidfuzz.

See docs/decisions/recall.md#reflexes-and-dead-ends.
"""

from __future__ import annotations

import re
from typing import Any, Final

from tessera.core.limits import TRIGGER_CHARS_MAX
from tessera.recall.index_words import folded, indexable

SIMILARITY_MIN: Final = 0.5  # lower scores do not count as matches
_NOT_EXACT_MAX: Final = 0.99
_SEPARATORS = re.compile(r"[\W_]+")


def trigger_of(value: Any) -> str | None:
    """Return a reflex's normalized trigger, or None if the record is not a valid reflex."""
    if not isinstance(value, dict) or "step" not in value:
        return None
    trigger = value.get("trigger")
    if not isinstance(trigger, str):
        return None
    return folded(trigger[:TRIGGER_CHARS_MAX]) or None


def dead_end_of(value: Any, brief: str) -> str | None:
    """Return a tombstone's normalized kind, error and brief, one per line, or None if it is invalid."""
    if not isinstance(value, dict) or not isinstance(value.get("kind"), str):
        return None
    error = value.get("last_error")
    fields = (value["kind"], error if isinstance(error, str) else "", brief)
    return "\n".join(folded(field[:TRIGGER_CHARS_MAX]) for field in fields)


def best_score(query: str, text: str) -> float:
    """Score two normalized texts from 0 to 1. Only identical texts score 1.

    The score is the mean of rapidfuzz's token set ratio and token sort ratio. If `text` has several lines,
    the best line counts.
    """
    return max(_score(query, line) for line in text.split("\n"))


def _score(query: str, line: str) -> float:
    if not line:
        return 0.0
    if query == line:
        return 1.0
    from rapidfuzz import fuzz  # imported lazily: most programs never need it

    query, line = _tokenize(query), _tokenize(line)
    share, whole = fuzz.token_set_ratio(query, line), fuzz.token_sort_ratio(query, line)
    return round(min((share + whole) / 200, _NOT_EXACT_MAX), 4)


def _tokenize(text: str) -> str:
    """Split normalized text into space-separated words, or bigrams for scripts without spaces.

    This keeps punctuation and word order from affecting the score much.
    """
    return _SEPARATORS.sub(" ", indexable(text)).strip()
