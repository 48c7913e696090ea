"""Score how similar a search query is to a stored text, using rapidfuzz.

The score is the mean of two ratios. The token-set ratio alone would make one shared word a perfect match. The
token-sort ratio alone would penalize short queries against long texts.
"""

from __future__ import annotations

import re
from typing import Any, Final

from tessera.core.limits import TRIGGER_CHARS_MAX
from tessera.features.data.recall.index_words import folded, indexable

SIMILARITY_MIN: Final = 0.5  # lower scores do not count as matches
_NOT_EXACT_MAX: Final = 0.99
_STEM_CHARS: Final = 5
_SEPARATORS = re.compile(r"[\W_]+")


def trigger_of(value: Any) -> str | None:
    """Return the normalized `trigger` text of a saved procedure, or None if `value` is malformed.

    A saved procedure is a JSON object with a `trigger` (when it applies) and a `step` (what to do).
    """
    if not isinstance(value, dict) or "step" not in value:
        return None
    trigger = value.get("trigger")
    if not isinstance(trigger, str):
        return None
    return folded(trigger[:TRIGGER_CHARS_MAX]) or None


def dead_end_of(value: Any, brief: str) -> str | None:
    """Return the searchable text for a failed task: its kind, last error and input, one per line.

    `value` is a dict with the task's `kind` and `last_error`, and `brief` is the task's input. Returns None
    if `value` is malformed.
    """
    if not isinstance(value, dict) or not isinstance(value.get("kind"), str):
        return None
    error = value.get("last_error")
    fields = (value["kind"], error if isinstance(error, str) else "", brief)
    return "\n".join(folded(field[:TRIGGER_CHARS_MAX]) for field in fields)


def without_input(dead_end: str) -> str:
    """Return the searchable text for a failed task without its last line, which is the task's input."""
    return dead_end[: dead_end.rfind("\n") + 1]


def best_score(query: str, text: str) -> float:
    """Score the similarity of two normalized texts from 0 to 1. Only an exact match scores 1.

    The score is the mean of rapidfuzz's token set ratio and token sort ratio. If `text` has several lines,
    each line is scored separately and the highest score is returned.
    """
    return max(_score(query, line) for line in text.split("\n"))


def overlap(first: str, second: str) -> float:
    """Return the fraction of the shorter text's words that the other text has too.

    Words are compared by their first letters, which ignores most endings. Short words count for less.
    """
    one, other = (
        {word[:_STEM_CHARS] for word in _tokenize(folded(text)).split()} for text in (first, second)
    )
    shared, *sizes = (sum(len(word) ** 2 for word in words) for words in (one & other, one, other))
    return shared / (min(sizes) or 1)


def _score(query: str, line: str) -> float:
    if not line:
        return 0.0
    if query == line:
        return 1.0
    from rapidfuzz import fuzz  # imported lazily: most programs never need it

    query = _tokenize(query)
    line = _tokenize(line)
    share = fuzz.token_set_ratio(query, line)
    whole = fuzz.token_sort_ratio(query, line)
    return round(min((share + whole) / 200, _NOT_EXACT_MAX), 4)


def _tokenize(text: str) -> str:
    """Return `text` as space-separated words without punctuation, for fuzzy matching.

    Text in a language written without spaces is split into overlapping character pairs instead.
    """
    return _SEPARATORS.sub(" ", indexable(text)).strip()
