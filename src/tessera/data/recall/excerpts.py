"""Find a passage of extracted text in the stored bytes, which may also have markup, colours or escapes."""

from __future__ import annotations

import json
import re
from itertools import islice
from typing import Final, NamedTuple

from tessera.data.recall import words

_PLACES_MAX: Final = 2_000


class _Span(NamedTuple):
    """A place that has the passage's words in order. The best one sorts first."""

    missing_words: int
    length: int
    start: int


def locate(content: bytes, passage: str) -> int:
    """Return the offset at which a passage starts, or 0 if UTF-8 `content` has none of its words."""
    verbatim = content.find(_as_stored(content, passage))
    if verbatim >= 0:
        return verbatim
    stored = (_as_stored(content, word) for word in dict.fromkeys(words.split(passage)))
    present = [word for word in stored if word in content]
    if not present:
        return 0
    reach = 2 * sum(map(len, present)) + len(passage)
    rarest = present.index(min(present, key=content.count))
    places = islice(re.finditer(re.escape(present[rarest]), content), _PLACES_MAX)
    return min(
        _span(content, place.start(), reach, present[:rarest], present[rarest:]) for place in places
    ).start


def _span(content: bytes, place: int, reach: int, before: list[bytes], after: list[bytes]) -> _Span:
    """Follow the passage's words in both directions from `place`, for at most `reach` bytes."""
    start = end = place
    missing = len(before) + len(after)
    for word in reversed(before):
        if (at := content.rfind(word, max(place - reach, 0), start)) >= 0:
            start = at
            missing -= 1
    for word in after:
        if (at := content.find(word, end, place + reach)) >= 0:
            end = at + len(word)
            missing -= 1
    return _Span(missing, end - start, start)


def _as_stored(content: bytes, text: str) -> bytes:
    plain = text.encode()
    return plain if plain in content else json.dumps(text)[1:-1].encode()
