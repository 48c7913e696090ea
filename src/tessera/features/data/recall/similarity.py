"""Decide how much a short text, such as a trigger or a failed task's title, resembles a query.

The measure is the cosine of their words, with the weights of `relevance.py`. Only the query's words are
looked up in the index, so the text's other words are taken to be as rare as the query's other words.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.features.data.recall import words
from tessera.features.data.recall.relevance import Text, bounded_weight
from tessera.features.data.recall.stop_words import ROUTINE_WORDS
from tessera.features.data.recall.terms import Role, Term

_COSINE_MIN: Final = 0.36
_ONE_WORD_COSINE_MIN: Final = 0.6
_ROUTINE_WEIGHT: Final = 0.2
_NOT_EXACT_MAX: Final = 0.99
_MISSPELT_CHARS_MIN: Final = 4
_TWO_TYPOS_CHARS_MIN: Final = 8


class Comparison:
    """A query that is prepared for comparing with many texts. Each method returns a cosine, or 0."""

    def __init__(self, query: str, terms: Sequence[Term]) -> None:
        terms = [term for term in terms if term.role is Role.WORD]
        self._squares = {term: bounded_weight(term) ** 2 * _importance(term.written) for term in terms}
        self._whole = frozenset(terms)
        self._title = self._terms_in(Text(query.strip().partition("\n")[0]))
        self._sentences = {self._terms_in(Text(sentence)) for sentence in words.sentences(query)}
        self._totals = {part: self._total(part) for part in (self._whole, self._title, *self._sentences)}

    def with_kind(self, text: Text) -> float:
        """Compare with a task's kind. Unrelated tasks share one, so a single word must be the whole query."""
        return self.with_title(text) if text.length > 1 or len(self._whole) == 1 else 0

    def with_input(self, text: Text) -> float:
        """Compare the whole query, and its first line, with a task's input."""
        return self._best(text, {self._whole, self._title})

    def with_title(self, text: Text) -> float:
        """Compare with a short text. Nearly equal words match even if many failures made them common."""
        shared = self._terms_in(text) & self._title
        if len(_specific(shared)) <= 1:
            return self.with_input(text)
        overlap = len(shared) ** 2 / (len(self._title) * max(len(text.keywords), len(shared)))
        return max(self.with_input(text), overlap)

    def with_situation(self, text: Text) -> float:
        """Compare with a trigger or an error, which any one sentence of the query may describe."""
        # Each sentence is another chance for a coincidence, so it must match more closely.
        return max(self.with_title(text), self._best(text, self._sentences) ** 2)

    def _terms_in(self, text: Text) -> frozenset[Term]:
        return frozenset(filter(text.has, self._whole))

    def _total(self, terms: Iterable[Term]) -> float:
        return sum(map(self._squares.__getitem__, terms))

    def _best(self, text: Text, parts: Iterable[frozenset[Term]]) -> float:
        found = self._terms_in(text)
        return max((self._cosine(part, part & found, text) for part in parts), default=0) if found else 0

    def _cosine(self, part: frozenset[Term], shared: frozenset[Term], text: Text) -> float:
        product = self._total(shared)
        if product <= self._totals[part] * _COSINE_MIN**2:  # too little, however short the text is
            return 0
        others = round(max(_size(text.keywords) - _size(term.written for term in shared), 0), 2)
        unshared = self._whole - shared or shared
        text_square = product + others * self._total(unshared) / _size(term.written for term in unshared)
        cosine = product / math.sqrt(self._totals[part] * text_square)
        is_contained = shared == part or not others
        return cosine if len(_specific(shared)) > 1 or is_contained or cosine >= _ONE_WORD_COSINE_MIN else 0


def score(cosine: float) -> float:
    """Convert a cosine to a score between 0.5 and 1, or to 0 if it is too low for a match."""
    return round(min(math.sqrt(cosine), _NOT_EXACT_MAX), 4) if cosine >= _COSINE_MIN else 0


def may_be_misspelt(term: Term) -> bool:
    """Return True if a weighed term is a word that no text has, and is long enough to be corrected."""
    return (
        not term.is_known
        and term.role is Role.WORD
        and term.written.isalpha()
        and len(term.written) >= _MISSPELT_CHARS_MIN
    )


def corrected(term: Term, vocabulary: Sequence[str]) -> Term:
    """Let a term that may be misspelt also match the words of `vocabulary` that are closest to it."""
    if not may_be_misspelt(term):
        return term
    from rapidfuzz import process  # imported lazily: most programs never need it
    from rapidfuzz.distance import OSA

    is_long = len(term.written) >= _TWO_TYPOS_CHARS_MIN
    close = process.extract(term.written, vocabulary, scorer=OSA.distance, score_cutoff=2 if is_long else 1)
    # With another first letter, a short word is usually a different word: `mode` and `code`.
    spellings = [word for word, _, _ in close if is_long or word[0] == term.written[0]]
    return replace(term, forms=(*term.forms, *spellings))


def _specific(terms: Iterable[Term]) -> list[Term]:
    return [term for term in terms if term.written not in ROUTINE_WORDS]


def _size(keywords: Iterable[str]) -> float:
    return sum(map(_importance, keywords))


def _importance(word: str) -> float:
    return _ROUTINE_WEIGHT if word in ROUTINE_WORDS else 1
