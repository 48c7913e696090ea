"""Search texts that are not indexed, such as the results of tasks, with the same measure as the index."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from tessera.features.data.recall import relevance, summaries
from tessera.features.data.recall.plain_text import TITLE_BYTES_MAX, ExtractedText, cut
from tessera.features.data.recall.relevance import Document, Text
from tessera.features.data.recall.terms import Term


class TextHit(Struct, frozen=True):
    """A matching text, by its `index` among those searched. `passage` is the sentence that matched."""

    index: int
    score: float
    summary: str
    passage: str


def search_texts(terms: Sequence[Term], texts: Sequence[ExtractedText], limit: int) -> list[TextHit]:
    """Return the texts that match the weighed terms of a query, best first."""
    documents = [Document(Text(text.title), Text(text.text)) for text in texts]
    hits = []
    for ranked in relevance.rank(terms, documents)[:limit]:
        text = texts[ranked.index]
        excerpt = summaries.excerpt(cut(text.title, TITLE_BYTES_MAX), text.text, terms)
        hits.append(TextHit(ranked.index, ranked.score, excerpt.summary, excerpt.passage))
    return hits
