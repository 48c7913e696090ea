"""Pass search terms to a full-text index."""

from __future__ import annotations

import heapq
from collections.abc import Collection, Sequence
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.data.recall import relevance
from tessera.data.recall.terms import Term, as_written, meaningful
from tessera.storage.port import Transaction

FREQUENT_DOCUMENTS_MIN: Final = 2_000
_SELECTING_TERMS_MAX: Final = 32  # the rarest terms select the candidates, and all terms rank them


def counted(tx: Transaction, statement: str, terms: Sequence[Term], **filters: object) -> list[int]:
    """Run a statement that counts all documents, and then those with each meaningful term."""
    listed = json_text([_entry(term.forms) for term in meaningful(terms)])
    return [row.value for row in tx.all(statement, terms=listed, **filters)]


def weighed(tx: Transaction, statement: str, terms: Sequence[Term], **filters: object) -> list[Term]:
    """Set each term's rarity with a statement for `counted`."""
    total, *counts = counted(tx, statement, terms, **filters)
    return relevance.weighed(terms, counts, max([total, *counts]))  # an estimated total may be too low


def any_of(terms: Sequence[Term], minor: Collection[Term] = ()) -> str:
    """Encode a search for any known term. The database may omit documents that have only `minor` ones."""
    return json_text(
        [_entry(term.forms, relevance.weight(term)) | {"minor": term in minor} for term in _rarest(terms)]
    )


def minor_terms(terms: Sequence[Term]) -> list[Term]:
    """Return the frequent terms that weigh less together than the others, so that alone they match poorly."""
    lightest = _rarest(terms)[::-1]
    room = sum(map(relevance.weight, lightest)) / 2
    minor = []
    for term in lightest:
        if term.documents >= FREQUENT_DOCUMENTS_MIN and relevance.weight(term) < room:
            minor.append(term)
            room -= relevance.weight(term)
    return minor


def all_as_written(terms: Sequence[Term]) -> str:
    """Encode a search for every word of a query, in its own spelling."""
    return json_text([_entry([term.written for term in as_written(terms)], every=True)])


def _rarest(terms: Sequence[Term]) -> list[Term]:
    return heapq.nlargest(_SELECTING_TERMS_MAX, (term for term in terms if term.is_known), relevance.weight)


def _entry(forms: Sequence[str], weight: float = 1, *, every: bool = False) -> dict[str, object]:
    """Describe a term in the query languages of FTS5 and PostgreSQL. Forms have no quotes or operators."""
    fts5 = (" AND " if every else " OR ").join(f'"{form}"' for form in forms)
    tsquery = (" & " if every else " | ").join("'" + form.replace(" ", "' <-> '") + "'" for form in forms)
    return {
        "fts5": fts5.replace('*"', '"*'),
        "tsquery": tsquery.replace("*'", "':*"),
        "weight": weight * len(forms),  # `ts_rank` averages over the alternatives
    }
