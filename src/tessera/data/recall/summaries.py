"""Build the summary of a search result around the sentence that matches best, without an LLM.

The summary and the title must fit in a budget of tokens. The `terms` are the words and phrases of the query,
with the weights that `relevance.py` has given them.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final

from msgspec import Struct

from tessera.data.recall import relevance
from tessera.data.recall.plain_text import cut
from tessera.data.recall.relevance import Text
from tessera.data.recall.terms import Term, meaningful, normalized, sentences

SCENT_TOKENS_MAX: Final = 150  # a search result's title and summary together
SCENT_TOKEN_BYTES: Final = 4
_BYTES_MAX: Final = SCENT_TOKENS_MAX * SCENT_TOKEN_BYTES
_MARKS: Final = "[byte 16777216] … …"  # the longest offset and the ellipses that a summary may get
_MARKS_BYTES: Final = len(_MARKS.encode())
_ROOM_STEP_BYTES: Final = 32
_ROOM_BYTES_MIN: Final = 24  # a smaller passage may cut a word in two
_PUNCTUATION: Final = r"[!-/:-@\[-`{-~]"
# The tokens that each match of a pattern adds.
_TOKEN_COSTS: Final = {
    r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])": 0.5,
    r"[a-z]{4}": 0.55,
    r"[A-Z]": 0.4,
    r"[0-9]{1,3}": 1.3,
    r" (?=[0-9])|[\x00-\x1f]": 1.0,
    f"{_PUNCTUATION}+": 0.9,
    _PUNCTUATION: 0.12,
    # Signs of a rare word:
    r"(?<=[0-9])[A-Za-z]": 0.45,
    r"(?<![ A-Za-z])[A-Za-z]{4}": 0.35,
    r"(?i)[b-df-hj-np-tv-xz](?=[b-df-hj-np-tv-xz]{2})": 0.45,
    r"(?i)[jkqxz]": 0.75,
    r"[a-z](?=[a-z]{8})": 0.15,
    r"[aiou]\b": 0.45,
    # Accented letters; other alphabets; rare scripts and symbols; kana and Hangul; Han; emoji:
    r"[\x80-\u036f\u1e00-\u1eff]": 0.7,
    r"[\u0370-\u0e7f]": 0.44,
    r"[\u0e80-\u1dff\u1f00-\u2fff]": 1.6,
    r"[\u3000-\u33ff\uac00-\ud7ff]": 0.8,
    r"[\u3400-\uabff\uff00-\uffef]": 0.95,
    r"[\ue000-\ufeff\ufff0-\U0010ffff]": 2.8,
}


class Excerpt(Struct, frozen=True):
    """A summary, and the `passage` in it that matched. That is empty if only the title did."""

    summary: str
    passage: str = ""
    skips_start: bool = False


def excerpt(title: str, text: str, terms: Sequence[Term]) -> Excerpt:
    """Show as much of `text` as fits beside `title`, including its best match for the weighed terms."""
    text = text.strip()
    terms = list(filter(Text(text).has, terms))
    if not meaningful(terms):
        return Excerpt(fitted(title, text))
    start = 0
    passage = text
    room = _BYTES_MAX - _MARKS_BYTES - len(title.encode())
    # Logs and tables need more tokens per byte than prose, so the room shrinks until the passage is shown.
    while room >= _ROOM_BYTES_MIN:
        offset, passage = _best_passage(passage, terms, room)
        start += offset
        before = _context(text[:start], text[start + len(passage) :], room - len(passage.encode()))
        if _fits(title, f"{before}{passage}{_MARKS}"):
            break
        room = min(room, len(f"{before}{passage}".encode()))
        room -= min(_ROOM_STEP_BYTES, room // 4 + 1)
    skips_start = len(before) < start and not _fits(title, text)
    summary = f"… {before}{text[start:]}" if skips_start else text
    return Excerpt(fitted(title, summary), passage.strip(), skips_start)


def _context(before: str, after: str, spare: int) -> str:
    """Return the part of the text before a passage that shares `spare` bytes with the text after it."""
    following = len(after.encode())
    if len(before.encode()) <= max(spare // 2, spare - following):
        return before
    return _last_words(before, max(spare // 3, spare - following))


def fitted(title: str, text: str) -> str:
    """Shorten a text to what fits beside a title."""
    if _fits(title, text):
        return text
    ends = range(1, min(len(text), _BYTES_MAX))
    # A binary search for the longest prefix that fits.
    return text[: bisect_right(ends, False, key=lambda end: not _fits(title, f"{text[:end]}…"))] + "…"


def _fits(title: str, text: str) -> bool:
    return (
        tokens(title, text) <= SCENT_TOKENS_MAX
        and estimate_tokens(title) + estimate_tokens(text) <= SCENT_TOKENS_MAX
    )


def offset_mark(first: int) -> str:
    """Return the start of a summary that names its offset, for the MCP tools, whose fields cannot change."""
    return f"[byte {first}] "


def tokens(title: str, summary: str) -> int:
    """Return the size of a title and summary in the specification's tokens of four bytes, rounded up."""
    return -(-(len(title.encode()) + len(summary.encode())) // SCENT_TOKEN_BYTES)


def _best_passage(text: str, terms: Sequence[Term], room: int) -> tuple[int, str]:
    """Return the position and text of the first passage with the highest weight of terms."""
    weighed = [(term, relevance.weight(term)) for term in terms]
    attainable = sum(weight for _, weight in weighed)
    best = (0, "")
    best_weight = 0.0
    for start, passage in _passages(text, room):
        plain = normalized(passage)
        if sum(weight for term, weight in weighed if term.root in plain) <= best_weight:
            continue  # most lines of a log need not be split into words
        has = Text(passage).has
        if (total := sum(weight for term, weight in weighed if has(term))) > best_weight:
            best = (start, passage)
            best_weight = total
        if total == attainable:
            break
    return best


def _passages(text: str, room: int) -> Iterator[tuple[int, str]]:
    """Yield each sentence with its position. One that exceeds `room` bytes yields overlapping parts."""
    end = 0
    for sentence in sentences(text):
        start = end
        end += len(sentence)
        size = room if len(sentence.encode()) <= room else room * 2 // 3  # a part leaves room for context
        while True:
            part = cut(text[start : min(start + size, end)], size)
            yield start, part
            if start + len(part) == end:
                break
            middle = len(part) // 2
            start += part.rfind(" ", middle // 2, middle) + 1 or middle


def _last_words(text: str, room: int) -> str:
    """Return the end of `text` that fits in `room` bytes, from the start of a sentence or else of a word."""
    end = cut(text[::-1], room)[::-1]
    return "".join(sentences(end)[1:]) or end[end.find(" ") + 1 :]


def estimate_tokens(text: str) -> float:
    """Return the number of tokens that `text` is unlikely to exceed, without a tokenizer's vocabulary.

    A tokenizer splits text into words, groups of three digits and runs of punctuation. It splits a word
    further if it is rare, which its spelling often shows. `_TOKEN_COSTS` was fitted to OpenAI's o200k
    encoding, to be a little too high for prose and clearly too high for logs, tables and encoded data.
    """
    return min(sum(map(_word_cost, text.split(" "))), len(text.encode()))


@lru_cache(maxsize=8_192)  # a summary is fitted by estimating many overlapping texts
def _word_cost(word: str) -> float:
    return sum(cost * len(re.findall(pattern, f" {word}")) for pattern, cost in _TOKEN_COSTS.items())
