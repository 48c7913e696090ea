"""Propose which of many texts are worth ranking, as the database does for indexed documents.

Ranking reads each text once for each term, which would take seconds for a traceback and 10,000 results.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from tessera.core.text import text_sizes
from tessera.features.data.recall import relevance, words
from tessera.features.data.recall.plain_text import ExtractedText
from tessera.features.data.recall.relevance import Document, Text
from tessera.features.data.recall.terms import Term, meaningful, parse

_TEXTS_MAX: Final = 300
_CHARS_MAX: Final = 1 << 20
_KNOWN_TERMS_MAX: Final = 32  # the rarest are kept
_TITLE_BONUS: Final = 0.5


class Shortlist(NamedTuple):
    """The most promising texts by their indexes, and the query's terms, weighed among all texts."""

    texts: dict[int, ExtractedText]
    terms: list[Term]

    def scores(self, limit: int) -> dict[int, float]:
        """Rank the texts, and return the best scores by index."""
        indexes = list(self.texts)
        documents = [Document(Text(each.title), Text(each.text)) for each in self.texts.values()]
        hits = relevance.rank(self.terms, documents)[:limit]
        return {indexes[hit.index]: hit.score for hit in hits}


class _Postings:
    """The texts that have each word which may match one of the terms."""

    def __init__(self, texts: Sequence[str], terms: Sequence[Term]) -> None:
        parts = {part for term in terms for form in (*term.forms, term.within) for part in form.split()}
        prefixes = tuple(part.removesuffix("*") for part in parts if part.endswith("*"))
        self._texts: defaultdict[str, set[int]] = defaultdict(set)
        irrelevant: set[str] = set()
        for index, text in enumerate(texts):
            for word in set(words.of_text(text)) - irrelevant:
                if word in self._texts or word in parts or word.startswith(prefixes):
                    self._texts[word].add(index)
                else:
                    irrelevant.add(word)

    def having(self, term: Term) -> set[int]:
        """Return the indexes of the texts with a term. The words of a phrase may be anywhere."""
        found: set[int] = set()
        for form in filter(None, (*term.forms, term.within)):
            found |= set.intersection(*map(self._with_word, form.split()))
        return found

    def _with_word(self, form: str) -> set[int]:
        if not form.endswith("*"):
            return self._texts.get(form, set())
        return set().union(*(found for word, found in self._texts.items() if word.startswith(form[:-1])))


def shortlist(query: str, texts: Sequence[ExtractedText], at_least: int) -> Shortlist:
    """Choose the texts that have the most of a query's rare words. Earlier texts win ties."""
    terms = meaningful(parse(query))
    titles = _Postings([text.title for text in texts], terms)
    whole = _Postings([f"{text.title} {text.text}" for text in texts], terms)
    terms = relevance.weighed(terms, (len(whole.having(term)) for term in terms), len(texts))
    known = heapq.nlargest(_KNOWN_TERMS_MAX, (term for term in terms if term.is_known), relevance.weight)

    scores: defaultdict[int, float] = defaultdict(float)
    for term in known:
        weight = relevance.weight(term)
        for index in whole.having(term):
            scores[index] += weight
        for index in titles.having(term):
            scores[index] += _TITLE_BONUS * weight
    best = heapq.nlargest(_TEXTS_MAX, sorted(scores), scores.__getitem__)
    number = text_sizes.fitting((len(texts[index].text) for index in best), _CHARS_MAX)
    chosen = {index: texts[index] for index in best[: max(number, at_least)]}
    return Shortlist(chosen, known + [term for term in terms if not term.is_known])
