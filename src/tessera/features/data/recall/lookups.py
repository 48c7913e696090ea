"""Pass search terms to a full-text index."""

from __future__ import annotations

import heapq
from collections.abc import Sequence
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.features.data.recall import relevance
from tessera.features.data.recall.terms import Term, meaningful
from tessera.storage.port import Transaction

_SELECTING_TERMS_MAX: Final = 32  # the rarest terms select the candidates, and all terms rank them


def weighed(tx: Transaction, statement: str, terms: Sequence[Term], **filters: object) -> list[Term]:
    """Set each term's rarity with a statement that counts all documents, and then those with each term."""
    listed = json_text([_entry(term.forms) for term in meaningful(terms)])
    total, *counts = (row.value for row in tx.all(statement, terms=listed, **filters))
    return relevance.weighed(terms, counts, total)


def any_of(terms: Sequence[Term]) -> str:
    """Encode a search for any of the weighed terms. At least one must be known."""
    rarest = heapq.nlargest(_SELECTING_TERMS_MAX, (term for term in terms if term.is_known), relevance.weight)
    return json_text([_entry(term.forms, relevance.weight(term)) for term in rarest])


def as_written(terms: Sequence[Term]) -> str:
    """Encode a search for all meaningful terms, in the query's own spelling."""
    return json_text([_entry([term.written for term in meaningful(terms)], every=True)])


def _entry(forms: Sequence[str], weight: float = 1, *, every: bool = False) -> dict[str, object]:
    """Describe a term in the query languages of FTS5 and PostgreSQL. Forms have no quotes or operators."""
    fts5 = (" AND " if every else " OR ").join(f'"{form}"' for form in forms)
    tsquery = (" & " if every else " | ").join("'" + form.replace(" ", "' <-> '") + "'" for form in forms)
    return {
        "fts5": fts5.replace('*"', '"*'),
        "tsquery": tsquery.replace("*'", "':*"),
        "weight": weight * len(forms),  # `ts_rank` averages over the alternatives
    }
