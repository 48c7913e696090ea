"""Find the candidates for a search in a full-text index, and measure their relevance.

A database only proposes candidates, by its own approximate ranking. They are scored here, so every engine
ranks them alike. `rank` orders texts by BM25. `similarity.py` scales the same matches by the size of both
texts, so that a threshold can decide whether to show a text at all.

A *noun* is an indexed record or file. A `Term` is a word or phrase of the query (see `terms.py`), which is
*weighed* once its rarity is set. *Own* records are those that Tessera writes itself, such as on failed tasks.

Why: docs/decisions/files-and-search.md#one-measure-of-relevance
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Collection, Iterable, Sequence, Set
from functools import cached_property, lru_cache, partial
from itertools import pairwise, starmap
from typing import Final, Protocol, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.names import OWN_STORES
from tessera.data.recall import terms
from tessera.data.recall.models import SearchNouns
from tessera.data.recall.rows import Candidate, FoundNoun
from tessera.data.recall.terms import Role, Term, as_written, meaningful
from tessera.data.records import dead_ends
from tessera.storage.port import Transaction

SPARE_CANDIDATES: Final = 40  # beyond the request's limit
SPARE_BYTES_MAX: Final = 1 << 20  # their text together
OWN_RECORDS_MAX: Final = 500  # so that a frequent failure does not hide those with other causes
FREQUENT_DOCUMENTS_MIN: Final = 2_000
_SELECTING_TERMS_MAX: Final = 32  # the rarest terms select the candidates, and all terms rank them
_SATURATION: Final = 1.2  # BM25's k1
_LENGTH_EFFECT: Final = 0.75  # BM25's b
_TITLE_WEIGHT: Final = 3
_OTHER_FORM: Final = 0.8  # the value of an occurrence that differs from the query's spelling
_NAME_WORDS_MAX: Final = 4  # a longer query is a question, whose exact words any long document may have
_EXACT_LEAD: Final = 1.01
_PHRASE_WEIGHT: Final = 0.3  # its words count as well
_STOP_WORD_WEIGHT: Final = 0.05  # relative to the most common meaningful word
_RARITY_MAX: Final = 4.0
_SCORE_MIN: Final = 0.0001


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
    """Run one search of the index. If Tessera's own records crowd the result, search for each sort apart."""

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
    return weighed(terms, counts, max([total, *counts]))  # an estimated total may be too low


def any_of(terms: Sequence[Term], minor: Collection[Term] = ()) -> str:
    """Encode a search for any known term. The database may omit documents that have only `minor` ones."""
    return json_text([_entry(term.forms, weight(term)) | {"minor": term in minor} for term in _rarest(terms)])


def _minor_terms(terms: Sequence[Term]) -> list[Term]:
    """Return the frequent terms that weigh less together than the others, so that alone they match poorly."""
    lightest = _rarest(terms)[::-1]
    room = sum(map(weight, lightest)) / 2
    minor = []
    for term in lightest:
        if term.documents >= FREQUENT_DOCUMENTS_MIN and weight(term) < room:
            minor.append(term)
            room -= weight(term)
    return minor


def _all_as_written(terms: Sequence[Term]) -> str:
    """Encode a search for every word of a query, in its own spelling."""
    return json_text([_entry([term.written for term in as_written(terms)], every=True)])


def _rarest(terms: Sequence[Term]) -> list[Term]:
    return heapq.nlargest(_SELECTING_TERMS_MAX, (term for term in terms if term.is_known), weight)


def _entry(forms: Sequence[str], weight: float = 1, *, every: bool = False) -> dict[str, object]:
    """Describe a term in the query languages of FTS5 and PostgreSQL. Forms have no quotes or operators."""
    fts5 = (" AND " if every else " OR ").join(f'"{form}"' for form in forms)
    tsquery = (" & " if every else " | ").join("'" + form.replace(" ", "' <-> '") + "'" for form in forms)
    return {
        "fts5": fts5.replace('*"', '"*'),
        "tsquery": tsquery.replace("*'", "':*"),
        "weight": weight * len(forms),  # `ts_rank` averages over the alternatives
    }


class Text:
    """A text in which terms can be counted."""

    def __init__(self, text: str) -> None:
        words = terms.of_text(text)
        self.length = len(words)
        self._spaced = f" {'  '.join(words)} "  # each word has spaces of its own, so matches never overlap

    @cached_property
    def keywords(self) -> Set[str]:
        """The distinct words, except stop words."""
        return terms.without_stop_words(set(self._spaced.split()))

    def has(self, term: Term) -> bool:
        """Return True if the text has any form of a term."""
        return term.root in self._spaced and self.frequency(term) > 0

    def frequency(self, term: Term) -> float:
        """Count a term's occurrences. The query's own spelling counts most."""
        if term.root not in self._spaced:
            return 0
        every = sum(map(self._count, term.forms))
        if not every:
            return self._count(term.within) if term.within else 0
        exact = self._count(term.written)
        return exact + _OTHER_FORM * (every - exact)

    def _count(self, form: str) -> int:
        return self._spaced.count(_pattern(form))


@lru_cache(maxsize=4_096)
def _pattern(form: str) -> str:
    return f" {form.replace(' ', '  ')} ".removesuffix("* ")


class Document(Struct, frozen=True):
    """A text with a title, whose words count more."""

    title: Text
    body: Text

    def has(self, term: Term) -> bool:
        """Return True if the title or the body has any form of a term."""
        return self.body.has(term) or self.title.has(term)

    def frequency(self, term: Term) -> float:
        """Count a term's occurrences in the title and the body."""
        return _TITLE_WEIGHT * self.title.frequency(term) + self.body.frequency(term)


class Ranked(Struct, frozen=True):
    """A matching document, by its `index` among the candidates. It has `share` of the query, from 0 to 1."""

    index: int
    score: float
    share: float


def weighed(terms: Sequence[Term], counts: Iterable[int], total: int) -> list[Term]:
    """Set the rarity of terms. `counts` says how many of `total` documents have each meaningful one."""
    with_rarity = []
    for term, count in zip(meaningful(terms), counts, strict=True):
        rarity = math.log((max(total, 1) + 1) / (max(count, 1) + 0.5))
        with_rarity.append(replace(term, rarity=rarity, documents=count))
    least = _STOP_WORD_WEIGHT * min((term.rarity for term in with_rarity), default=0)
    stop_words = [replace(term, rarity=least) for term in terms if term.role is Role.STOP_WORD]
    neighbours = pairwise(term for term in with_rarity if term.role is Role.WORD)
    return [*with_rarity, *stop_words, *starmap(_pair, neighbours)]


def _pair(first: Term, second: Term) -> Term:
    forms = tuple(f"{first.written} {form}" for form in second.forms)
    rarity = min(first.rarity, second.rarity)
    stress = min(first.stress, second.stress)
    return Term(f"{first.written} {second.written}", forms, Role.PAIR, stress=stress, rarity=rarity)


def weight(term: Term) -> float:
    """Return how much a match of a weighed term adds to a rank."""
    return term.rarity * term.stress * (_PHRASE_WEIGHT if term.role in (Role.COMPOUND, Role.PAIR) else 1)


def rank(terms: Sequence[Term], documents: Sequence[Document]) -> list[Ranked]:
    """Score the documents that have a meaningful term, and return them best first.

    A document with every word scores from 0.5 to 1, and 1 if it ranks highest. The best of the others scores
    at most its share of the query, so that a poor match has a low score even if nothing is better.
    """
    lengths = [document.title.length + document.body.length + 1 for document in documents]
    usual_length = sum(lengths) / (len(lengths) or 1)
    matches = []
    for index, document in enumerate(documents):
        frequencies = {term: frequency for term in terms if (frequency := document.frequency(term))}
        if meaningful(list(frequencies)):
            bm25 = _bm25(frequencies, lengths[index] / usual_length)
            matches.append(Ranked(index, bm25, _share(frequencies, terms)))
    matches = sorted(_spelling_preferred(matches, terms, documents), key=lambda match: -match.score)
    partial_share = next((match.share for match in matches if match.share < 1), 0)
    scored = []
    for match in matches:
        relative = match.score / matches[0].score
        score = (1 + relative) / 2 if match.share == 1 else partial_share * relative
        scored.append(replace(match, score=max(round(score, 4), _SCORE_MIN)))
    return sorted(scored, key=lambda match: -match.score)


def _spelling_preferred(
    matches: list[Ranked], terms: Sequence[Term], documents: Sequence[Document]
) -> list[Ranked]:
    """Among the documents with every word, let the best one that spells them as the query does rank first."""
    written = as_written(terms)
    if sum(term.role is not Role.COMPOUND for term in written) > _NAME_WORDS_MAX:
        return matches
    complete = [match for match in matches if match.share == 1]
    exact = {match for match in complete if all(map(documents[match.index].frequency, written))}
    if not exact:
        return matches
    lift = _EXACT_LEAD * max(match.score for match in complete) / max(match.score for match in exact)
    return [replace(match, score=match.score * lift) if match in exact else match for match in matches]


def _bm25(frequencies: dict[Term, float], relative_length: float) -> float:
    damping = _SATURATION * (1 - _LENGTH_EFFECT + _LENGTH_EFFECT * relative_length)
    return sum(weight(term) * count / (count + damping) for term, count in frequencies.items())


def _share(matched: Iterable[Term], terms: Sequence[Term]) -> float:
    """Return how much of the query's weight is in the `matched` terms, from 0 to 1."""
    part, whole = (
        sum(bounded_weight(term) for term in group if term.role is Role.WORD) for group in (matched, terms)
    )
    return part / whole if whole else 1


def bounded_weight(term: Term) -> float:
    """Return a weight for computing shares, with which one rare word cannot outweigh all others."""
    return (1 + min(term.rarity, _RARITY_MAX)) * min(term.stress, 1)
