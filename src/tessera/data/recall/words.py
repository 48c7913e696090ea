"""Split text into the words that the search index stores.

Case, accents and character width are normalized. An identifier such as `getUserProfile` also yields its
parts. Some writing systems, such as Chinese, have no spaces between words. Such text is split into
overlapping character pairs (bigrams), so that a query can match any part of it.

SQLite's trigram tokenizer is not used for such text: its index is three times larger, and it cannot match
two-character words.
"""

from __future__ import annotations

import os
import re
import unicodedata
from collections.abc import Sequence
from functools import cache
from typing import Final

# Scripts without spaces between words: Thai, Lao, Tibetan, Burmese, Khmer, kana and Han.
_UNSEPARATED: Final = (
    "\u0e00-\u0eff\u0f00-\u0fff\u1000-\u109f\u1780-\u17ff\u3005-\u3007\u3040-\u30ff\u31f0-\u31ff"
    "\u3400-\u4dbf\u4e00-\u9fff\uf900-\ufaff\U00020000-\U0003ffff"
)
_ACCENTS = re.compile("[\u0300-\u036f]")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f]")
# A capital that starts a later part of an identifier: the S of `httpServer` and `HTTPServer`, but not `URLs`.
_HUMP = re.compile(r"[A-Z](?:(?<=[a-z].)|(?<=[A-Z0-9].)(?=[a-z]{2}))")
_SENTENCE_END = re.compile("\n|[.!?\u061f\u0964] |[\u3002\uff01\uff1f]")
WORD_CHARS_MAX: Final = 64  # a longer word is probably encoded data


class _Separators(dict[int, int]):
    """A table for `str.translate` that replaces everything but letters, marks and digits with spaces."""

    def __missing__(self, code: int) -> int:
        self[code] = code if unicodedata.category(chr(code))[0] in "LMN" else ord(" ")
        return self[code]


_SEPARATORS: Final = _Separators()


@cache  # compiled lazily: the pattern is slow to compile and ASCII does not need it
def unseparated_run() -> re.Pattern[str]:
    """Return a pattern that captures a run of characters from scripts without spaces."""
    return re.compile(f"([{_UNSEPARATED}]+)")


def split(text: str) -> list[str]:
    """Split text at spaces and punctuation, without normalizing it."""
    return text.translate(_SEPARATORS).split()


def indexable(text: str) -> str:
    """Return the words of a text as the index receives them."""
    return " ".join(of_text(text))


def of_text(text: str) -> list[str]:
    """Return the normalized words of a text.

    The parts of identifiers come last, so that they do not interrupt phrases.
    """
    if _HUMP.search(text):
        identifiers = [word for word in filter(_HUMP.search, split(text)) if len(word) <= WORD_CHARS_MAX]
        text = f"{text} {spaced(' '.join(identifiers))}"
    text = normalized(text).translate(_SEPARATORS)
    if not text.isascii():
        text = unseparated_run().sub(lambda run: f" {' '.join(bigrams(run[0]))} {run[0][-1]} ", text)
    return text.split()


def spaced(text: str) -> str:
    """Put spaces between the parts of camel-case identifiers."""
    return _HUMP.sub(lambda hump: f" {hump[0]}", text)


def folded(text: str) -> str:
    """Normalize text for comparison. Each run of whitespace or control characters becomes one space."""
    plain = normalized(text)
    return " ".join((plain if plain.isprintable() else _CONTROLS.sub(" ", plain)).split())


def normalized(text: str) -> str:
    """Normalize case, accents and width. Korean syllables are recomposed and stay intact."""
    if text.isascii():
        return text.lower()
    bare = _ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    return unicodedata.normalize("NFKC", bare.casefold())


def common_start(texts: Sequence[str]) -> str:
    """Return the characters that all texts start with."""
    return os.path.commonprefix(texts)  # noqa: RUF071 - these are not paths


def bigrams(run: str) -> list[str]:
    """Return the overlapping character pairs of a run, or its only character."""
    return [run[index : index + 2] for index in range(len(run) - 1)] or [run]


def sentences(text: str) -> list[str]:
    """Split text after each sentence and line. Joining the result gives the text again."""
    starts = [0, *(end.end() for end in _SENTENCE_END.finditer(text))]
    return [
        text[start:end] for start, end in zip(starts, [*starts[1:], len(text)], strict=True) if start < end
    ]
