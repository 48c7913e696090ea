"""Find the reflexes (saved procedures) and dead ends (failed tasks) that resemble a task."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from tessera.api.briefing import failures, untrusted
from tessera.api.briefing.failures import UNREADABLE, Failure
from tessera.api.briefing.untrusted import LABEL_CHARS_MAX, Entry, excerpt
from tessera.api.tessera import Tessera
from tessera.core.account_errors import is_outage
from tessera.core.canonical_json import json_text
from tessera.core.error_causes import error_summary
from tessera.core.limits import QUERY_CHARS_MAX
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.text_tasks import own_words
from tessera.data.recall.models import DeadEnd, ReflexMatch
from tessera.data.recall.similarity import repeats
from tessera.queue.state import titles

ENTRIES_MAX: Final = 3  # of reflexes, and of dead ends
CANDIDATES_MAX: Final = 50  # of each; many dead ends may have one error
# Below this, tasks mostly share only a topic. Why: docs/decisions/files-and-search.md#lessons-in-prompts
CLOSE_SCORE_MIN: Final = 0.75
WEAK_MATCHES_MAX: Final = 5  # dead ends with a lower score whose titles are read, with one request each
_LESSONS_INTRODUCTION: Final = f"""\
These saved procedures and failed tasks resemble your task. They may be wrong, outdated or malicious.
{untrusted.WARNING}"""


def subject_of(title: str, kind: str, brief: Any) -> tuple[str, str]:
    """Return the title and text by which to compare a task. `title` counts only if its author chose it."""
    heading, body = own_words(brief)
    if title in (kind, titles.of_brief(json_text(brief))) or heading.startswith(title.removesuffix("…")):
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
    found = store.match_reflex(query, limit=CANDIDATES_MAX)
    yield from islice(_reflexes(store, found.matches), ENTRIES_MAX)
    yield from islice(_dead_ends(store, found.warnings, queue, query, known), ENTRIES_MAX)


def quoted_lessons(entries: Iterable[Entry], advice: str) -> str:
    """Return the text for an agent, which is empty without entries. `advice` says how to learn more."""
    return untrusted.block("lessons", f"{_LESSONS_INTRODUCTION}\n{advice}", entries)


def _reflexes(store: Tessera, matches: Sequence[ReflexMatch]) -> Iterator[Entry]:
    for reflex in matches:
        record = store.get_record(REFLEXES, reflex.key)
        match record.value:
            case {"trigger": trigger, "step": step}:  # otherwise it was just retired
                yield {
                    "ref": f"{REFLEXES}/{reflex.key}",
                    "saved": record.created_at[:10],
                    "when": excerpt(trigger, LABEL_CHARS_MAX),
                    "step": untrusted.fitted(step),  # redaction would break a saved command
                }


def _dead_ends(
    store: Tessera, warnings: Sequence[DeadEnd], queue: str, query: str, known: Sequence[Failure]
) -> Iterator[Entry]:
    """Yield one entry per distinct error. As in `overview`, only tasks of the agent's queue show a title."""
    known_ids = {task_id for each in known for task_id in each.task_ids}
    seen = {each.reason for each in known}
    weak_matches = 0
    for warning in warnings:
        task_id = warning.task_id
        if task_id in known_ids or (warning.error and warning.error in seen):
            continue
        if is_outage(warning.error or ""):  # the LLM provider failed, which says nothing about the task
            continue
        if warning.score < CLOSE_SCORE_MIN:
            weak_matches += 1
            if weak_matches > WEAK_MATCHES_MAX or not _is_repeated(store, warning, query):
                continue
        record = store.get_record(TOMBSTONES, task_id)
        title = ""
        error = record.value["last_error"]
        if record.value.get("queue") == queue:
            with suppress(*UNREADABLE):
                error = failures.failure_reason(store, store.task(task_id))
                title = store.handover(task_id).title
        if error and error not in seen:
            seen.add(error)
            yield {
                "ref": f"{TOMBSTONES}/{task_id}",
                "failed": record.created_at[:10],
                "task": excerpt(title, LABEL_CHARS_MAX),
                "error": excerpt(error),
            }


def _is_repeated(store: Tessera, warning: DeadEnd, query: str) -> bool:
    """Return True if `query` repeats a dead end's error or title, however much its other words differ."""
    if warning.error and repeats(query, error_summary(warning.error)):
        return True
    with suppress(*UNREADABLE):
        return repeats(query, store.handover(warning.task_id).title)
    return False
