"""The `match_reflex` operation, which finds the saved procedures and dead tasks that resemble a query.

A saved procedure (a *reflex*) is a record with a `trigger` and a `step`. A task that has failed for good
leaves a record too, a *tombstone*, which is returned as a warning (a *dead end*). Both share one index, whose
`warns` column is `STEP` for the former and `DEAD_END` for the latter. `similarity.py` scores the candidates.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final, TypeVar

import msgspec
from msgspec import Raw

from tessera.access.grants import Caller, require_store_scope
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.data.files.rows import ChunkRow
from tessera.data.recall import index, relevance, similarity
from tessera.data.recall.index import DEAD_END, STEP
from tessera.data.recall.models import DeadEnd, MatchReflex, Recalled, ReflexMatch
from tessera.data.recall.rows import ReflexRow
from tessera.data.recall.similarity import Comparison
from tessera.data.recall.terms import Role, Term, folded, of_text, parse
from tessera.data.records import dead_ends
from tessera.storage.port import Transaction

CANDIDATES_MIN: Final = 64  # from each index, or the request's limit if that is higher
TRIGRAMS_MAX: Final = 64  # more unknown words than this are another subject, rather than typos

T = TypeVar("T")


def match_reflex(tx: Transaction, runtime: Runtime, caller: Caller, request: MatchReflex) -> Recalled:
    """Search for reflexes (saved procedures) and failed tasks that resemble `request.query`.

    A reflex is matched on its `trigger`, which describes when to use it. A dead task is matched on its kind,
    input and error. A dead task is omitted if it was requeued and then succeeded.
    """
    require_store_scope(caller)
    terms = [similarity.abbreviated(term) for term in parse(request.query)]
    if not terms:
        return Recalled(matches=[], warnings=[])
    steps = _similar(tx, caller, request, terms, STEP)
    exact = tx.all("step_for", text=folded(request.query), limit=request.limit)
    steps |= {row.key: 1.0 for row in exact}
    failures = _similar(tx, caller, request, terms, DEAD_END)
    return Recalled(
        matches=_best(tx, _match, steps, request.limit), warnings=_best(tx, _warning, failures, request.limit)
    )


def _similar(
    tx: Transaction, caller: Caller, request: MatchReflex, terms: Sequence[Term], warns: int
) -> dict[str, float]:
    """Score the reflexes, or else the dead tasks, that the indexes propose. Return the scores by key."""
    scope = dict(warns=warns, queues=dead_ends.queues_of(caller) if warns else None)
    terms = relevance.weighed_in_index(tx, "find_reflex_counts", terms, **scope)
    rows = _candidates(tx, terms, limit=max(request.limit, CANDIDATES_MIN), **scope)
    if not rows:
        return {}
    vocabulary = sorted({word for row in rows for word in of_text(row.text)})
    comparison = Comparison(request.query, [similarity.corrected(term, vocabulary) for term in terms])
    cosine = _dead_end_cosine if warns else _reflex_cosine
    query = folded(request.query)
    scores = {row.key: similarity.score(cosine(comparison, row.text)) for row in rows}
    return scores | {row.key: 1.0 for row in rows if query in index.wordings(row.text)}


def _candidates(tx: Transaction, terms: Sequence[Term], **scope: object) -> set[ReflexRow]:
    """Search by the words that the index has, and by the trigrams of the others."""
    rows: set[ReflexRow] = set()
    if any(term.is_known for term in terms):
        rows.update(tx.all("find_reflexes", terms=relevance.any_of(terms), **scope))
    misspelt = [term.written for term in terms if term.role is Role.WORD and not term.is_known]
    trigrams = dict.fromkeys(word[at : at + 3] for word in misspelt for at in range(len(word) - 2))
    if 0 < len(trigrams) <= TRIGRAMS_MAX:
        rows.update(tx.all("find_reflexes_by_parts", parts=json_text([*trigrams]), **scope))
    return rows


def _reflex_cosine(comparison: Comparison, text: str) -> float:
    return max(comparison.with_situation(trigger) for trigger in text.split("\n"))


def _dead_end_cosine(comparison: Comparison, text: str) -> float:
    kind, *errors, task_input = text.split("\n")
    title = task_input.partition("\t")[0]
    return max(
        comparison.with_kind(kind, task_input),
        comparison.with_title(title),
        comparison.with_input(task_input),
        *(comparison.with_situation(error) for error in set(errors)),
    )


def _best(
    tx: Transaction, read: Callable[[Transaction, str, float], T | None], scores: dict[str, float], limit: int
) -> list[T]:
    """Read the best matches, skipping those for which `read` returns None."""
    # A score of 0 is no match.
    keys = sorted(filter(scores.get, scores), key=lambda key: (-scores[key], key))
    return list(islice(filter(None, (read(tx, key, scores[key]) for key in keys)), limit))


def _match(tx: Transaction, key: str, score: float) -> ReflexMatch | None:
    value = _value(tx, REFLEXES, key)
    return (
        None if value is None else ReflexMatch(key=key, step=value["step"], score=score, exact=score == 1.0)
    )


def _warning(tx: Transaction, key: str, score: float) -> DeadEnd | None:
    """Return a warning about the permanently failed task with id `key`, to show in search results.

    Return None if the task has since succeeded on a retry, or if its failure record is missing or damaged.
    """
    value = _value(tx, TOMBSTONES, key)
    if value is None or tx.one("succeeded_since", task_id=key).value:
        return None
    kind, error = (msgspec.json.decode(value[name]) for name in ("kind", "last_error"))
    return DeadEnd(task_id=key, kind=kind, error=error and redact(error), score=score)


def _value(tx: Transaction, store: str, key: str) -> dict[str, Raw] | None:
    """Return the fields of a record's value, or None if the record is missing or damaged."""
    row: ChunkRow | None = tx.one("record_bytes", store=store, key=key)
    return None if row is None else lenient.decode(row.bytes, dict[str, Raw])
