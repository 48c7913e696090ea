"""Normalize text for the search index and split queries into terms.

This module normalizes case, accents and character width. The database's tokenizer then splits the text on
spaces and punctuation. Some writing systems, such as Chinese, have no spaces between words. Such text is
split into overlapping character pairs (bigrams), so that a query can match any part of it.

SQLite's trigram tokenizer is not used for such text: its index is three times larger, and it cannot match
two-character words.
"""

from __future__ import annotations

import re
import unicodedata
from functools import cache
from typing import Final

from msgspec import Struct

WORDS_PER_QUERY_MAX: Final = 16  # further words in a search query are ignored
PARTS_PER_QUERY_MAX: Final = 48  # word fragments used to match misspelled words

# Scripts without spaces between words: Thai, Lao, Tibetan, Burmese, Khmer, kana and Han.
_UNSEPARATED: Final = (
    "\u0e00-\u0eff\u0f00-\u0fff\u1000-\u109f\u1780-\u17ff\u3005-\u3007\u3040-\u30ff\u31f0-\u31ff"
    "\u3400-\u4dbf\u4e00-\u9fff\uf900-\ufaff\U00020000-\U0003ffff"
)
_SEPARATED: Final = rf"[^\s\x00-\x1f\x7f{_UNSEPARATED}]+"
_RUN_CHARS_MAX: Final = 64  # longer query terms are truncated
_PIECES = re.compile(r"[^\W_]+")
_ACCENTS = re.compile("[\u0300-\u036f]")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f]")


@cache  # compiled lazily: the pattern is slow to compile and ASCII does not need it
def _unseparated_pattern() -> re.Pattern[str]:
    return re.compile(f"[{_UNSEPARATED}]+")


@cache
def _term_pattern() -> re.Pattern[str]:
    return re.compile(f"(?P<unseparated>[{_UNSEPARATED}]+)|{_SEPARATED}")


class Phrase(Struct, frozen=True):
    """One term of a search query.

    Attributes:
        term: The text to look up in the index.
        is_prefix: True if words that start with the term also match.
        pieces: The runs of letters and digits in the term, such as `("src", "main")` for `src/main`.
    """

    term: str
    is_prefix: bool
    pieces: tuple[str, ...]

    def within(self, text: str) -> bool:
        """Return True if the normalized `text` contains every word of this search term."""
        return all(piece in text for piece in self.pieces)


def indexable(text: str) -> str:
    """Convert text to the form that the search index stores."""
    if text.isascii():
        return text  # the tokenizer handles ASCII case
    return _unseparated_pattern().sub(lambda run: f" {_bigrams(run[0])} {run[0][-1]} ", _normalize(text))


def phrases(query: str) -> list[Phrase]:
    """Split any text into distinct search terms, in order. Terms without a letter or digit are dropped."""
    found: dict[str, Phrase] = {}
    for run in _term_pattern().finditer(_normalize(query)):
        written = run[0][:_RUN_CHARS_MAX]
        pieces = tuple(_PIECES.findall(written))
        if not pieces:
            continue
        unseparated = run["unseparated"] is not None
        term = _bigrams(written) if unseparated else written
        found.setdefault(written, Phrase(term, unseparated and len(written) == 1, pieces))
        if len(found) == WORDS_PER_QUERY_MAX:
            break
    return list(found.values())


def loosened(terms: list[Phrase]) -> list[Phrase]:
    """Break search terms into smaller terms, for a looser search that needs only one term to match.

    A compound term, such as a path, is kept, and each of its words is added. In a language without spaces,
    such as Chinese, one term can be a whole sentence. Such a term is replaced by its overlapping character
    pairs (bigrams).
    """
    found: dict[str, Phrase] = {}
    for phrase in terms:
        pairs = phrase.term.split() if _unseparated_pattern().match(phrase.term) else []
        if len(pairs) <= 1:
            found.setdefault(phrase.term, phrase)
        joined = [piece for piece in phrase.pieces if len(piece) > 1] if len(phrase.pieces) > 1 else []
        for part in pairs if len(pairs) > 1 else joined:
            if pieces := tuple(_PIECES.findall(part)):
                found.setdefault(part, Phrase(part, False, pieces))
    return list(found.values())[:PARTS_PER_QUERY_MAX]


def folded(text: str) -> str:
    """Normalize text for comparison.

    Case and accents are folded. Each run of whitespace or control characters becomes one space.
    """
    plain = _normalize(text)
    return " ".join((plain if plain.isprintable() else _CONTROLS.sub(" ", plain)).split())


def parts(words: list[str]) -> list[str]:
    """Return the distinct trigrams of normalized words. Trigrams are used to match misspelled words."""
    found = {word[index : index + 3]: None for word in words for index in range(len(word) - 2)}
    return list(found)[:PARTS_PER_QUERY_MAX]


def _normalize(text: str) -> str:
    """Normalize case, accents and width. Korean syllables are recomposed and stay intact."""
    if text.isascii():
        return text.lower()
    bare = _ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    return unicodedata.normalize("NFKC", bare.casefold())


def _bigrams(run: str) -> str:
    return " ".join(run[index : index + 2] for index in range(len(run) - 1)) or run
