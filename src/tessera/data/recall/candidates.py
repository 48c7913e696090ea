"""Query a full-text index for the candidates that a search ranks.

The database selects them by its own approximate ranking. `relevance.py` then scores them.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Final, Protocol, TypeVar

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.names import OWN_STORES
from tessera.data.recall import relevance
from tessera.data.recall.models import SearchNouns
from tessera.data.recall.rows import Candidate, FoundNoun
from tessera.data.recall.terms import Term, as_written, meaningful
from tessera.data.records import dead_ends
from tessera.storage.port import Transaction

SPARE_CANDIDATES: Final = 40  # beyond the request's limit
SPARE_BYTES_MAX: Final = 1 << 20  # their text together
OWN_RECORDS_MAX: Final = 500  # so that a frequent failure does not hide those with other causes
FREQUENT_DOCUMENTS_MIN: Final = 2_000
_SELECTING_TERMS_MAX: Final = 32  # the rarest terms select the candidates, and all terms rank them


class _Sized(Protocol):
    @property
    def size(self) -> int: ...


Proposal = TypeVar("Proposal", bound=_Sized)


def find_candidates(
    tx: Transaction, caller: Caller, request: SearchNouns, terms: Sequence[Term]
) -> list[FoundNoun]:
    """Return the documents that are most likely to match the weighed terms."""
    proposed = propose_candidates(terms, request.limit, partial(_proposed, tx, caller, request))
    numbers = {row.noun for row in proposed}
    rows: list[FoundNoun] = tx.all("nouns_numbered", nouns=json_text(sorted(numbers))) if numbers else []
    return sorted(rows, key=lambda row: f"{row.place}/{row.key}")


def propose_candidates(
    terms: Sequence[Term], limit: int, look_up: Callable[[str], list[Proposal]]
) -> list[Proposal]:
    """Collect candidates for the `limit` best matches. `look_up` runs a search that `lookups` has encoded."""
    minor = _minor_terms(terms)
    proposed = look_up(any_of(terms, minor))
    if minor and len(proposed) < limit:
        proposed = look_up(any_of(terms))
    if len(proposed) >= limit and all(term.is_known for term in meaningful(terms)):
        # Other forms of a word must not crowd out exact matches.
        proposed += look_up(_all_as_written(terms))
    return proposed


def _proposed(tx: Transaction, caller: Caller, request: SearchNouns, search: str) -> list[Candidate]:
    def page(limit: int, own: int | None = None) -> list[Candidate]:
        return tx.all(
            "find_nouns",
            terms=search,
            queues=dead_ends.queues_of(caller),
            store=request.store,
            bucket=request.bucket,
            anywhere=int(request.store is None and request.bucket is None),
            own_stores=json_text(OWN_STORES),
            own=own,
            limit=limit,
        )

    limit = request.limit + SPARE_CANDIDATES
    rows = page(limit)
    is_crowded = len(rows) == limit and sum(row.is_own for row in rows) > SPARE_CANDIDATES // 2
    if not is_crowded or request.store is not None:
        return affordable(rows, request.limit)
    return affordable(page(limit, own=0), request.limit) + affordable(
        page(OWN_RECORDS_MAX, own=1), request.limit
    )


def affordable(rows: list[Proposal], limit: int) -> list[Proposal]:
    """Keep the first `limit` candidates, and those others that fit in `SPARE_BYTES_MAX`."""
    kept = rows[:limit]
    room = SPARE_BYTES_MAX
    for row in rows[limit:]:
        if row.size <= room:
            kept.append(row)
            room -= row.size
    return kept


def counted(tx: Transaction, statement: str, terms: Sequence[Term], **filters: object) -> list[int]:
    """Run a statement that counts all documents, and then those with each meaningful term."""
    listed = json_text([_entry(term.forms) for term in meaningful(terms)])
    return [row.value for row in tx.all(statement, terms=listed, **filters)]


def weighed_in_index(tx: Transaction, statement: str, terms: Sequence[Term], **filters: object) -> list[Term]:
    """Set each term's rarity with a statement for `counted`."""
    total, *counts = counted(tx, statement, terms, **filters)
    return relevance.weighed(terms, counts, max([total, *counts]))  # an estimated total may be too low


def any_of(terms: Sequence[Term], minor: Collection[Term] = ()) -> str:
    """Encode a search for any known term. The database may omit documents that have only `minor` ones."""
    return json_text(
        [_entry(term.forms, relevance.weight(term)) | {"minor": term in minor} for term in _rarest(terms)]
    )


def _minor_terms(terms: Sequence[Term]) -> list[Term]:
    """Return the frequent terms that weigh less together than the others, so that alone they match poorly."""
    lightest = _rarest(terms)[::-1]
    room = sum(map(relevance.weight, lightest)) / 2
    minor = []
    for term in lightest:
        if term.documents >= FREQUENT_DOCUMENTS_MIN and relevance.weight(term) < room:
            minor.append(term)
            room -= relevance.weight(term)
    return minor


def _all_as_written(terms: Sequence[Term]) -> str:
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
