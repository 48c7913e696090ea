"""Select the records and files that a search ranks, using the database's own approximate ranking."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol, TypeVar

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.names import OWN_STORES
from tessera.data.recall import lookups
from tessera.data.recall.models import SearchNouns
from tessera.data.recall.rows import Candidate, FoundNoun
from tessera.data.recall.terms import Term, meaningful
from tessera.data.records import dead_ends
from tessera.storage.port import Transaction

SPARE_CANDIDATES: Final = 40  # beyond the request's limit
SPARE_BYTES_MAX: Final = 1 << 20  # their text together
OWN_RECORDS_MAX: Final = 500  # so that a frequent failure does not hide those with other causes


class _Sized(Protocol):
    @property
    def size(self) -> int: ...


Proposal = TypeVar("Proposal", bound=_Sized)


def find(tx: Transaction, caller: Caller, request: SearchNouns, terms: Sequence[Term]) -> list[FoundNoun]:
    """Return the documents that are most likely to match the weighed terms."""
    proposed = propose(terms, request.limit, partial(_proposed, tx, caller, request))
    numbers = {row.noun for row in proposed}
    rows: list[FoundNoun] = tx.all("nouns_numbered", nouns=json_text(sorted(numbers))) if numbers else []
    return sorted(rows, key=lambda row: f"{row.place}/{row.key}")


def propose(terms: Sequence[Term], limit: int, look_up: Callable[[str], list[Proposal]]) -> list[Proposal]:
    """Collect candidates for the `limit` best matches. `look_up` runs a search that `lookups` has encoded."""
    minor = lookups.minor_terms(terms)
    proposed = look_up(lookups.any_of(terms, minor))
    if minor and len(proposed) < limit:
        proposed = look_up(lookups.any_of(terms))
    if len(proposed) >= limit and all(term.is_known for term in meaningful(terms)):
        # Other forms of a word must not crowd out exact matches.
        proposed += look_up(lookups.all_as_written(terms))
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
