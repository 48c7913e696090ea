"""Find the records, files, reflexes and dead ends that match a search."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.documents import lenient
from tessera.core.error_causes import NO_ERROR, cause_of, error_excerpt, failed_subtasks, readable_error
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.core.states import DONE
from tessera.data.recall import candidates, excerpts, relevance, terms
from tessera.data.recall.index import DEAD_END
from tessera.data.recall.models import MatchReflex, NounScent, ReflexMatch, SearchNouns
from tessera.data.recall.reflexes import match_reflex
from tessera.data.recall.relevance import Document, Text
from tessera.data.recall.search import search_nouns
from tessera.data.recall.summaries import fitted, offset_mark
from tessera.data.records import dead_ends
from tessera.monitoring.triage.causes import causes_of
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.search import previews
from tessera.search.models import HitKind, SearchHit
from tessera.storage.port import Transaction

_DOCUMENT_KINDS: Final[dict[str | None, HitKind]] = {None: "file", REFLEXES: "reflex"}  # by the record store
CANDIDATES_MAX: Final = 300


def _find_documents(
    tx: Transaction, runtime: Runtime, caller: Caller, query: str, limit: int
) -> list[SearchHit]:
    """Return the matches of a query in no order, each once."""
    nouns = search_nouns(tx, runtime, caller, SearchNouns(query, limit=limit)).nouns
    recalled = match_reflex(tx, runtime, caller, MatchReflex(query, limit))
    hits = [_document_hit(noun) for noun in nouns if noun.store != TOMBSTONES]
    hits += map(_reflex_hit, recalled.matches)
    best = {(hit.kind, hit.ref): hit for hit in sorted(hits, key=lambda hit: hit.score)}
    failures = {noun.ref.partition("/")[2]: 0.0 for noun in nouns if noun.store == TOMBSTONES}
    failures |= {warning.task_id: warning.score for warning in recalled.warnings}
    return [*best.values(), *_dead_end_hits(tx, caller, query, failures)]


def _document_hit(noun: NounScent) -> SearchHit:
    title = previews.title(noun.title)
    summary = fitted(title, noun.summary.removeprefix(offset_mark(noun.first)))
    return SearchHit(
        _DOCUMENT_KINDS.get(noun.store, "record"), noun.ref, title, summary, noun.score, noun.first
    )


def _reflex_hit(match: ReflexMatch) -> SearchHit:
    title = previews.title(match.key)
    document = bytes(match.step).decode()
    step = redact(previews.plain(excerpts.redacted_value(document)), document)
    return SearchHit("reflex", f"{REFLEXES}/{match.key}", title, fitted(title, step), match.score)


class _Tombstone(Struct, frozen=True):
    task_id: str
    queue: str
    kind: str
    last_error: str | None


def _dead_end_hits(
    tx: Transaction, caller: Caller, query: str, proposed: Mapping[str, float]
) -> Iterator[SearchHit]:
    """Yield the dead ends that match a query. `proposed` has further candidates, with their least scores."""
    scored = _scored_dead_ends(tx, caller, query, proposed)
    if not scored:
        return
    rows = tasks.tasks_by_id(tx, [each.task_id for each in scored])
    readable = {task_id: row.serial for task_id, row in rows.items() if _may_read(tx, caller, row)}
    contexts = previews.task_contexts(tx, caller, list(readable.values()))
    # A failure that only passes on a subtask's error should not stand for their cause.
    ranked = sorted(scored, key=lambda each: (len(failed_subtasks(each.last_error)), -scored[each]))
    for tombstone in _one_per_cause(tx, ranked, rows):
        task_id = tombstone.task_id
        task = contexts[readable.get(task_id)]
        title = previews.title(task.title or tombstone.kind)
        error = error_excerpt(redact(tombstone.last_error or NO_ERROR, task.brief))
        yield SearchHit(
            kind="dead_end",
            ref=f"{TOMBSTONES}/{task_id}",
            title=title,
            summary=fitted(title, readable_error(error)),
            score=scored[tombstone],
            task_id=task_id if task_id in readable else None,
            queue=tombstone.queue,
        )


def _may_read(tx: Transaction, caller: Caller, task: TaskRow) -> bool:
    return tasks.is_visible(tx, caller, task) and sees_queue(caller, tasks.queue_of(tx, task).name)


def _scored_dead_ends(
    tx: Transaction, caller: Caller, query: str, proposed: Mapping[str, float]
) -> dict[_Tombstone, float]:
    """Score dead ends by their tasks and errors, so that "error" does not match each by a field's name."""
    indexed = _indexed_texts(tx, caller, query)
    records = tx.all("first_versions", store=TOMBSTONES, keys=json_text(list({*indexed, *proposed})))
    found = [tombstone for record in records if (tombstone := lenient.decode(record.value, _Tombstone))]
    if not found:
        return {}
    documents = [
        Document(Text(each.task_id), Text(f"{indexed.get(each.task_id, '')}\n{each.last_error or ''}"))
        for each in found
    ]
    sought = terms.meaningful(terms.parse(query))
    counts = (sum(document.has(term) for document in documents) for term in sought)
    scores = {each: score for each in found if (score := proposed.get(each.task_id))}
    for hit in relevance.rank(relevance.weighed(sought, counts, len(documents)), documents):
        tombstone = found[hit.index]
        scores[tombstone] = max(hit.score, scores.get(tombstone, 0))
    return scores


def _indexed_texts(tx: Transaction, caller: Caller, query: str) -> dict[str, str]:
    """Return the kinds, errors and inputs that have a word of the query, by task id.

    `match_reflex` is not enough: one shared word is too little for a warning, but enough for a search.
    """
    scope = dict(warns=DEAD_END, queues=dead_ends.queues_of(caller))
    weighed = candidates.weighed_in_index(tx, "find_reflex_counts", terms.parse(query), **scope)
    if not any(term.is_known for term in weighed):
        return {}
    rows = tx.all("find_reflexes", terms=candidates.any_of(weighed), limit=CANDIDATES_MAX, **scope)
    return {row.key: row.text for row in rows}


def _one_per_cause(
    tx: Transaction, tombstones: list[_Tombstone], rows: Mapping[str, TaskRow]
) -> Iterator[_Tombstone]:
    """Omit the failures that a retry has resolved, and those that share a cause or a task with another."""
    lineages = Lineages(tx, (row.serial for row in rows.values()))
    reported = causes_of(tx, {row.serial: row.last_error for row in rows.values()})
    seen: set[str] = set()
    for tombstone in tombstones:
        error = tombstone.last_error or ""
        identifiers = {tombstone.task_id, cause_of(readable_error(error)), *failed_subtasks(error)}
        if row := rows.get(tombstone.task_id):  # a tombstone can outlive its task
            if any(member.state == DONE for member in lineages.members(row.serial)):
                continue
            identifiers |= {lineages.original_id(row), reported[row.serial]}
        identifiers.discard(cause_of(None))  # failures without an error need not be related
        if seen.isdisjoint(identifiers):
            yield tombstone
        seen |= identifiers
