"""Find the texts, such as a new id or a temporary directory's name, by which two calls' inputs differ.

The descriptions of `display.py` may be shortened, so these are only candidates. A replay accepts another
call only if putting the earlier texts back gives exactly its recorded hash.

Why: docs/decisions/replay.md#stops
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Any, Final

import msgspec

WORD_CHARS_MIN: Final = 8  # a shorter word can change in the same way by chance
_WORD: Final = re.compile(r"[\w-]+")


def between(current: str, recorded: str) -> dict[str, str]:
    """Map the texts in the description `current` to those that `recorded` has in their place."""
    return dict(_in_values(msgspec.json.decode(current), msgspec.json.decode(recorded)))


def _in_values(current: Any, recorded: Any) -> Iterator[tuple[str, str]]:
    if isinstance(current, dict) and isinstance(recorded, dict):
        for key, item in current.items():
            yield from _in_values(item, recorded.get(key))
    elif isinstance(current, list) and isinstance(recorded, list):
        for pair in zip(current, recorded, strict=False):
            yield from _in_values(*pair)
    elif isinstance(current, str) and isinstance(recorded, str) and current != recorded:
        yield from _in_times(current, recorded) or _in_words(current, recorded)


def _in_times(current: str, recorded: str) -> list[tuple[str, str]]:
    """Return two times as they are written and as they are hashed, or nothing for other texts."""
    try:
        times = [datetime.fromisoformat(text) for text in (current, recorded)]
    except ValueError:
        return []
    return [(current, recorded), (msgspec.to_builtins(times[0]), msgspec.to_builtins(times[1]))]


def _in_words(current: str, recorded: str) -> list[tuple[str, str]]:
    pairs = zip(_WORD.findall(current), _WORD.findall(recorded), strict=False)
    return [(new, old) for new, old in pairs if new != old and min(len(new), len(old)) >= WORD_CHARS_MIN]
