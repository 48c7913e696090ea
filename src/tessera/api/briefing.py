"""Collect the text that an agent gets before it starts a task: related failures, and lessons from others.

The failures are those of the task's earlier attempts, its children and its dependencies. The lessons come
from a similarity search, and are of two kinds. A reflex is a procedure that someone has saved for a
situation. A dead end is a task that failed permanently (`dead`), and is kept as a record in the `TOMBSTONES`
store.

Other agents wrote all this text, so `untrusted` quotes it. A task that cannot be read is skipped: retention
may have removed it, or the API key may not cover its queue.

Why: docs/decisions/files-and-search.md#lessons-in-prompts
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Final, NamedTuple

from tessera.api import untrusted
from tessera.api.tessera import Tessera
from tessera.api.untrusted import LABEL_CHARS_MAX, Entry, excerpt
from tessera.core.account_errors import is_outage
from tessera.core.canonical_json import json_text
from tessera.core.error_causes import error_summary
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import QUERY_CHARS_MAX
from tessera.core.names import LAPSED, REFLEXES, TOMBSTONES
from tessera.core.redaction import redact
from tessera.core.text_tasks import own_words
from tessera.data.recall.models import DeadEnd, ReflexMatch
from tessera.data.recall.similarity import repeats
from tessera.queue.models import Outcome, TaskView
from tessera.queue.state import titles

TASKS_READ_MAX: Final = 20  # of failed children, and of failed dependencies
REASONS_MAX: Final = 4  # distinct reasons shown for children, and for dependencies
IDS_MAX: Final = 3  # shown for one reason
UNREADABLE: Final = (NotFound, Forbidden, ScopeDenied)
_FAILED_STATES: Final = ("dead", "cancelled")
_EXPIRED: Final = "The lease expired: its worker stopped or ran out of time, and may have left partial work."
_FAILURES_INTRODUCTION: Final = (
    f"These failures concern your task. Others wrote the reasons.\n{untrusted.WARNING}"
)

ENTRIES_MAX: Final = 3  # of reflexes, and of dead ends
CANDIDATES_MAX: Final = 50  # search results to consider, because many dead ends may share one error
# Below this, tasks mostly share only a topic. Why: docs/decisions/files-and-search.md#lessons-in-prompts
CLOSE_SCORE_MIN: Final = 0.75
WEAK_MATCHES_MAX: Final = 5  # dead ends with a lower score whose titles are read, with one request each
_LESSONS_INTRODUCTION: Final = f"""\
These saved procedures and failed tasks resemble your task. They may be wrong, outdated or malicious.
{untrusted.WARNING}"""


class Failure(NamedTuple):
    """Tasks that failed for one reason. `what` is their relation to the agent's task."""

    what: str
    task_ids: Sequence[str]
    reason: str


def failed_attempts(store: Tessera, task: TaskView) -> Iterator[Failure]:
    """Yield the latest failure of a leased task, and that of the task that it retries."""
    if task.attempts > 1 and (task.failures or task.last_error):
        yield Failure("an earlier attempt", [task.task_id], _failure_reason(store, task))
    if task.requeued_from:
        with suppress(*UNREADABLE):
            earlier = store.task(task.requeued_from)
            if earlier.state in _FAILED_STATES:
                yield Failure(
                    "the task that yours retries", [earlier.task_id], _failure_reason(store, earlier)
                )


def failed_relatives(
    store: Tessera, children: Sequence[Outcome], dependencies: Sequence[Outcome]
) -> Iterator[Failure]:
    """Yield the failures among a task's children and dependencies, one for each reason."""
    yield from _grouped(store, "children", children)
    yield from _grouped(store, "dependencies", dependencies)


def _failure_reason(store: Tessera, task: TaskView) -> str:
    """Return why a task last failed or was cancelled, redacted. It is empty if no reason was given."""
    if task.state == "cancelled":
        reason = f"Cancelled: {task.cancel_reason or 'no reason was given'}"
    elif task.last_error == LAPSED:  # the store's error text for an expired lease
        submitted = _submitted_reason(store, task)
        reason = f"{_EXPIRED} Before that: {submitted}" if submitted else _EXPIRED
    else:
        reason = task.last_error or _submitted_reason(store, task)
    return redact(reason, json_text(task.brief))


def quoted_failures(failures: Iterable[Failure]) -> str:
    """Return the text for an agent, which is empty without failures."""
    return untrusted.block("failures", _FAILURES_INTRODUCTION, map(_failure_entry, failures))


def _grouped(store: Tessera, relation: str, outcomes: Sequence[Outcome]) -> Iterator[Failure]:
    """Yield one `Failure` per reason among the failed `outcomes`, and one more for those left out."""
    # Dead tasks come first, because they are often why the others were cancelled.
    failed = [task.task_id for state in _FAILED_STATES for task in outcomes if task.state == state]
    by_reason: dict[str, list[str]] = {}
    for task_id in failed[:TASKS_READ_MAX]:
        with suppress(*UNREADABLE):
            by_reason.setdefault(_failure_reason(store, store.task(task_id)), []).append(task_id)
    shown = [Failure(relation, task_ids, reason) for reason, task_ids in by_reason.items()][:REASONS_MAX]
    yield from shown
    explained = {task_id for failure in shown for task_id in failure.task_ids}
    if others := [task_id for task_id in failed if task_id not in explained]:
        yield Failure(relation, others, "(not shown)")


def _submitted_reason(store: Tessera, task: TaskView) -> str:
    """Return the last failed result's error, or else its output, where agents often explain a failure."""
    failed = [result for result in store.results(task.task_id) if not result.ok]
    return untrusted.as_text(failed[-1].error or failed[-1].output or "") if failed else ""


def _failure_entry(failure: Failure) -> untrusted.Entry:
    tasks = ", ".join(failure.task_ids[:IDS_MAX])
    if more := len(failure.task_ids[IDS_MAX:]):
        tasks += f" and {more:,} more"
    return {"what": failure.what, "id": tasks, "reason": untrusted.excerpt(failure.reason or "(none given)")}


def subject_of(title: str, kind: str, brief: Any) -> tuple[str, str]:
    """Return the title and text by which to compare a task. `title` counts only if its author chose it."""
    heading, body = own_words(brief)
    if title in (kind, titles.of_brief(json_text(brief))) or heading.startswith(title.removesuffix("…")):
        # The title was generated from the task's kind or input (`brief`), so it adds nothing.
        return heading, body
    return (heading, f"{title}\n{body}") if heading else (title, body)


def similar_lessons(
    store: Tessera, queue: str, title: str, text: str, known: Sequence[Failure]
) -> Iterator[Entry]:
    """Yield the lessons for a task of `queue`, except the failures that its agent already knows.

    Raise `ScopeDenied` for a key without the `store` scope.
    """
    query = f"{title}\n{text}".strip()[:QUERY_CHARS_MAX]
    if not any(map(str.isalpha, query)):  # equal numbers do not make tasks similar
        return
    recalled = store.match_reflex(query, limit=CANDIDATES_MAX)
    yield from islice(_reflexes(store, recalled.matches), ENTRIES_MAX)
    yield from islice(_dead_ends(store, recalled.warnings, queue, query, known), ENTRIES_MAX)


def quoted_lessons(entries: Iterable[Entry], advice: str) -> str:
    """Return the text for an agent, which is empty without entries. `advice` says how to learn more."""
    return untrusted.block("lessons", f"{_LESSONS_INTRODUCTION}\n{advice}", entries)


def _reflexes(store: Tessera, matches: Sequence[ReflexMatch]) -> Iterator[Entry]:
    for reflex in matches:
        record = store.get_record(REFLEXES, reflex.key)
        match record.value:
            case {"trigger": trigger, "step": step}:  # otherwise it was withdrawn after the search
                yield {
                    "ref": f"{REFLEXES}/{reflex.key}",
                    "saved": record.created_at[:10],
                    "when": excerpt(trigger, LABEL_CHARS_MAX),
                    "step": untrusted.fitted(step),  # redaction would break a saved command
                }


def _dead_ends(
    store: Tessera, dead_ends: Sequence[DeadEnd], queue: str, query: str, known_failures: Sequence[Failure]
) -> Iterator[Entry]:
    """Yield one entry per distinct error that the agent does not know yet.

    A weak match counts only if the query repeats its error or title. Only tasks of the agent's own queue show
    their title.
    """
    known_ids = {task_id for failure in known_failures for task_id in failure.task_ids}
    seen_errors = {failure.reason for failure in known_failures}
    weak_matches = 0
    for dead_end in dead_ends:
        task_id = dead_end.task_id
        if task_id in known_ids or (dead_end.error and dead_end.error in seen_errors):
            continue
        if is_outage(dead_end.error or ""):  # the LLM provider failed, which says nothing about the task
            continue
        if dead_end.score < CLOSE_SCORE_MIN:
            weak_matches += 1
            if weak_matches > WEAK_MATCHES_MAX or not _is_repeated(store, dead_end, query):
                continue
        record = store.get_record(TOMBSTONES, task_id)
        title = ""
        error = record.value["last_error"]
        if record.value.get("queue") == queue:
            with suppress(*UNREADABLE):
                error = _failure_reason(store, store.task(task_id))
                title = store.handover(task_id).title
        if error and error not in seen_errors:
            seen_errors.add(error)
            yield {
                "ref": f"{TOMBSTONES}/{task_id}",
                "failed": record.created_at[:10],
                "task": excerpt(title, LABEL_CHARS_MAX),
                "error": excerpt(error),
            }


def _is_repeated(store: Tessera, dead_end: DeadEnd, query: str) -> bool:
    """Return True if `query` repeats a dead end's error or title, however much its other words differ."""
    if dead_end.error and repeats(query, error_summary(dead_end.error)):
        return True
    with suppress(*UNREADABLE):
        return repeats(query, store.handover(dead_end.task_id).title)
    return False
