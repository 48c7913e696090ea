"""Recognize the language of a query, and list the forms that its words can take.

The index stores words as they were written, and only queries are stemmed. So an index stays valid when the
stemmer changes, and a document needs no language.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Callable, Set
from functools import cache, lru_cache
from typing import Final

from tessera.data.recall.stop_words import STOP_WORDS
from tessera.data.recall.words import common_start, normalized

ENGLISH: Final = "english"
_BY_SCRIPT: Final = {
    "ARABIC": "arabic",
    "ARMENIAN": "armenian",
    "CYRILLIC": "russian",
    "DEVANAGARI": "hindi",
    "GREEK": "greek",
    "TAMIL": "tamil",
}
# Arabic attaches its article, "and" and some prepositions to the start of a word.
_ARABIC_STARTS: Final = ("", "ال", "و", "وال", "ب", "بال", "ل", "لل")
_EVIDENCE_MIN: Final = 2  # stop words. One may be a coincidence, as in "MIT license" or "os error".
_PREFIX_CHARS_MIN: Final = 3
_ENGLISH_PREFIX_CHARS_MIN: Final = 5  # a shorter stem starts too many other words, as `log` starts `login`


@cache
def stop_words(language: str) -> frozenset[str]:
    """Return a language's normalized stop words."""
    return frozenset(normalized(STOP_WORDS.get(language, "")).split())


def language_of_text(words: Set[str]) -> str:
    """Return the language that has the most stop words among the normalized `words`. Default: English."""
    counts = {name: len(words & stop_words(name)) for name in STOP_WORDS if name not in _BY_SCRIPT.values()}
    language = max(counts, key=counts.__getitem__)
    return language if counts[language] >= _EVIDENCE_MIN else ENGLISH


def without_stop_words(words: Set[str]) -> Set[str]:
    """Remove the stop words from the normalized words of a text."""
    default = language_of_text(words)
    return {word for word in words if word not in stop_words(language_of_word(word, default))}


def language_of_word(word: str, default: str) -> str:
    """Return the language that a word's script implies, or else `default`."""
    if word.isascii():
        return default
    script = unicodedata.name(word[0], "").partition(" ")[0]
    return _BY_SCRIPT.get(script, default)


@lru_cache(maxsize=8_192)
def word_forms(word: str, language: str) -> tuple[str, ...]:
    """Return the normalized forms that share a lower-case word's stem. A prefix ends with `*`."""
    import snowballstemmer  # imported lazily: it loads every language

    plain = normalized(word)
    if any(map(str.isdigit, word)):
        return (plain,)
    stem_of = snowballstemmer.stemmer(language).stemWord  # a stemmer cannot be shared between threads
    if language == ENGLISH and plain.isascii():
        return _english_forms(plain, stem_of)
    stem = normalized(stem_of(word))
    if language == "arabic" and len(stem) >= _PREFIX_CHARS_MIN:
        prefixes = tuple(start + stem for start in _ARABIC_STARTS)
        if plain.startswith(prefixes):
            return tuple(f"{prefix}*" for prefix in prefixes)
    root = common_start([plain, stem])
    return (f"{root}*" if len(root) >= _PREFIX_CHARS_MIN else plain,)


def _english_forms(word: str, stem_of: Callable[[str], str]) -> tuple[str, ...]:
    stem = stem_of(word)
    root = common_start([word, stem])
    if root.endswith(("e", "i")):  # these letters change with the ending: `policies` and `policy`
        root = root[:-1]
    if len(root) >= _ENGLISH_PREFIX_CHARS_MIN:
        return (f"{root}*",)
    inflected = {form for form in _inflections(stem) if stem_of(form) == stem}
    return tuple(sorted({word, *inflected}))


def _inflections(stem: str) -> list[str]:
    """Return the spellings that English endings may give a stem. Some are not words."""
    if stem.endswith("i"):
        return [stem[:-1] + ending for ending in ("i", "is", "y", "ie", "ies", "ied", "ying")]
    if stem.endswith("e"):
        return [stem[:-1] + ending for ending in ("e", "es", "ed", "ing", "ely")]
    last = stem[-1]
    return [
        stem + ending for ending in ("", "s", "e", "es", "ed", "ing", "ings", "ly", f"{last}ed", f"{last}ing")
    ]
