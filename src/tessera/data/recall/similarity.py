"""Decide how much a short text, such as a trigger or a failed task's title, resembles a query.

The measure is the cosine of their words, with the weights of `relevance.py`. Only the query's words are
looked up in the index, so the text's other words are taken to be as rare as the query's other words.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.data.recall.relevance import Text, bounded_weight
from tessera.data.recall.terms import (
    ENGLISH,
    ROUTINE_WORDS,
    Role,
    Term,
    folded,
    parse,
    sentences,
    split,
    without_frames,
    word_forms,
)

_COSINE_MIN: Final = 1 / 3
_ONE_WORD_COSINE_MIN: Final = 0.6
_SHORT_RARITY_MIN: Final = 2.5  # that of a word in one text of twelve
_SAME_LETTERS_MIN: Final = 0.81
_ROUTINE_WEIGHT: Final = 0.2
_NOT_EXACT_MAX: Final = 0.99
_MISSPELT_CHARS_MIN: Final = 4
_TWO_TYPOS_CHARS_MIN: Final = 8
# Common abbreviations that are too short for `corrected`.
_ABBREVIATED: Final = {
    "app": "application", "arg": "argument", "cfg": "configuration", "ctx": "context", "db": "database",
    "dep": "dependency", "dir": "directory", "doc": "documentation", "env": "environment", "err": "error",
    "fs": "filesystem", "img": "image", "js": "javascript", "k8s": "kubernetes", "lib": "library",
    "mem": "memory", "msg": "message", "pg": "postgres", "pkg": "package", "pwd": "password",
    "py": "python", "req": "request", "svc": "service", "tmp": "temporary", "ts": "typescript",
    "txn": "transaction",
}  # fmt: skip
_SYNONYMS: Final = _ABBREVIATED | {word: short for short, word in _ABBREVIATED.items()}


class Comparison:
    """A query that is prepared for comparing with many texts. Each method returns a cosine, or 0."""

    def __init__(self, query: str, terms: Sequence[Term]) -> None:
        terms = [term for term in terms if term.role is Role.WORD]
        self._length = len(terms)
        self._specific = set(_specific(terms))
        self._title = folded(_first_line(query))
        self._long = _Vector(query, terms)
        # Common words in long texts are a template. In titles and errors, they are a frequent failure.
        self._short = _Vector(
            query, [replace(term, rarity=max(term.rarity, _SHORT_RARITY_MIN)) for term in terms]
        )

    def with_input(self, text: str) -> float:
        """Compare with the whole input of a task."""
        return self._long.overall(Text(text))

    def with_title(self, text: str) -> float:
        """Compare with a short text, which the query may also repeat with a few typos."""
        from rapidfuzz.distance import OSA  # imported lazily: most programs never need it

        letters = OSA.normalized_similarity(self._title, folded(text), score_cutoff=_SAME_LETTERS_MIN)
        return max(self._short.overall(Text(text)), letters**2)

    def with_kind(self, kind: str, task_input: str) -> float:
        """Compare with a task's kind.

        Unrelated tasks share one, so it must be the whole query, or another word must match the task's input.
        """
        alone = self.with_title(kind) if self._length <= len(split(kind)) else 0
        in_kind = set(filter(Text(kind).has, self._specific))
        is_confirmed = in_kind and any(map(Text(task_input).has, self._specific - in_kind))
        return max(alone, self.with_input(f"{kind} {task_input}") if is_confirmed else 0)

    def with_situation(self, text: str) -> float:
        """Compare with a trigger or an error, which any one sentence of the query may describe."""
        # Each sentence is another chance for a coincidence, so it must match more closely.
        return max(self.with_title(text), self._short.by_sentence(Text(text)) ** 2)


class _Vector:
    """The weights of a query's words."""

    def __init__(self, query: str, terms: Sequence[Term]) -> None:
        self._squares = {term: bounded_weight(term) ** 2 * _importance(term.written) for term in terms}
        self._whole = frozenset(terms)
        self._title = self._terms_in(Text(_first_line(query)))
        prose = sentences(without_frames(query))
        self._sentences = {self._terms_in(Text(sentence)) for sentence in prose}
        self._totals = {part: self._total(part) for part in (self._whole, self._title, *self._sentences)}

    def overall(self, text: Text) -> float:
        """Return the cosine with the whole query or with its first line, whichever is higher."""
        return self._best(text, {self._whole, self._title})

    def by_sentence(self, text: Text) -> float:
        """Return the highest cosine with a sentence of the query."""
        return self._best(text, self._sentences)

    def _terms_in(self, text: Text) -> frozenset[Term]:
        return frozenset(filter(text.has, self._whole))

    def _total(self, terms: Iterable[Term]) -> float:
        return sum(map(self._squares.__getitem__, terms))

    def _best(self, text: Text, parts: Iterable[frozenset[Term]]) -> float:
        in_text = self._terms_in(text)
        return max((self._cosine(part, part & in_text, text) for part in parts), default=0) if in_text else 0

    def _cosine(self, part: frozenset[Term], shared: frozenset[Term], text: Text) -> float:
        """Return the cosine of `text` and a `part` of the query, which have the `shared` terms in common.

        Return 0 if the match rests on one specific word only, unless either text contains the other, or that
        word dominates the query's first line.
        """
        product = self._total(shared)
        if product <= self._totals[part] * _COSINE_MIN**2:  # too little, however short the text is
            return 0
        others = round(max(_size(text.keywords) - _size(term.written for term in shared), 0), 2)
        unshared = self._whole - shared or shared
        text_square = product + others * self._total(unshared) / _size(term.written for term in unshared)
        cosine = product / math.sqrt(self._totals[part] * text_square)
        is_contained = shared == self._whole or not others
        is_main_word = part == self._title and cosine >= _ONE_WORD_COSINE_MIN
        return cosine if len(_specific(shared)) > 1 or is_contained or is_main_word else 0


def score(cosine: float) -> float:
    """Convert a cosine to a score between 0.5 and 1, or to 0 if it is too low for a match."""
    return round(min(math.sqrt(cosine), _NOT_EXACT_MAX), 4) if cosine >= _COSINE_MIN else 0


def repeats(text: str, title: str) -> bool:
    """Return True if `text` has, in any form, every word of the first sentence of `title` but stop words."""
    sentence = next(iter(sentences(title)), "")
    terms = [abbreviated(term) for term in parse(sentence) if term.role is Role.WORD]
    return bool(terms) and all(map(Text(text).has, terms))


def abbreviated(term: Term) -> Term:
    """Let a common abbreviation also match its word, and the word its abbreviation."""
    other = _SYNONYMS.get(term.written)
    return replace(term, forms=(*term.forms, *word_forms(other, ENGLISH))) if other else term


def corrected(term: Term, vocabulary: Sequence[str]) -> Term:
    """Let a word that no text has match the closest words of `vocabulary`, and those that it abbreviates."""
    if term.is_known or not term.written.isalpha() or len(term.written) < _MISSPELT_CHARS_MIN:
        return term
    from rapidfuzz import process  # imported lazily: most programs never need it
    from rapidfuzz.distance import OSA

    is_long = len(term.written) >= _TWO_TYPOS_CHARS_MIN
    close = process.extract(term.written, vocabulary, scorer=OSA.distance, score_cutoff=2 if is_long else 1)
    # With another first letter, a short word is usually a different word: `mode` and `code`.
    spellings = [word for word, _, _ in close if is_long or word[0] == term.written[0]]
    return replace(term, forms=(*term.forms, *spellings, f"{term.written}*"))


def _first_line(query: str) -> str:
    return query.strip().partition("\n")[0]


def _specific(terms: Iterable[Term]) -> list[Term]:
    """Return the terms that are neither routine words nor single digits."""
    return [term for term in terms if _importance(term.written) == 1]


def _size(keywords: Iterable[str]) -> float:
    """Count words, of which routine words and single digits count only a little."""
    return sum(map(_importance, keywords))


def _importance(word: str) -> float:
    is_digit = len(word) == 1 and word.isdigit()  # as in a numbered list, or an exit code
    return _ROUTINE_WEIGHT if is_digit or word in ROUTINE_WORDS else 1
