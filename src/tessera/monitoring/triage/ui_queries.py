"""Queries that only the web UI uses: details about tasks, and the recent activity of queues.

A task's `serial` is its row id, and its `brief` is its input. A *dead* task has failed permanently.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.limits import EVENTS_SEARCHED_MAX, SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import FAILED
from tessera.core.timestamps import rfc3339
from tessera.monitoring.triage.rows import DoneInMinute, RunCost, TaskExtras
from tessera.monitoring.triage.search import titles
from tessera.queue.lifecycle import handover
from tessera.queue.lineage.links import has_dead_waiter
from tessera.queue.models import Progress, TaskRef
from tessera.queue.state import tasks
from tessera.queue.state.event_log import first_event_at
from tessera.queue.state.lineages import Lineages, successors
from tessera.storage.port import Transaction

_CHARS_BEFORE = 40
_CHARS_AFTER = 90
_WHITESPACE: Final = re.compile(r"(?:\s|\\n)+")  # documents are searched as JSON text
_STRING: Final = re.compile(r'"((?:[^"\\]|\\.)*)"(:?)')
_REDACTED_CHARS: Final = 4_000  # on each side of a match; a whole document would take too long
_PARSED_CHARS_MAX: Final = 20_000  # a match beyond these is shown in its JSON text
HOUR_US: Final = 3_600 * SECOND_US
_EVENTS_READ_MAX: Final = 20_000  # after more events than this, everything counts as changed


class About(Struct, frozen=True):
    """Extra details of a task, such as its title and progress.

    `successor_id` is the task's most recent requeued copy.
    """

    title: str
    successor_id: str | None
    progress: Progress | None
    died_downstream: bool  # whether a parent or dependent died without its result and was not requeued


def about(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> About:
    """Return the extra details for a task's page in the web UI.

    The caller must be able to read the task's queue.
    """
    task = tasks.readable_task(tx, caller, request.task_id)
    return About(
        title=titles(tx, caller, [task]).get(task.serial, ""),
        successor_id=successors(tx, [task]).get(task.serial),
        progress=handover.progress(tx.one("progress_of", serial=task.serial)),
        died_downstream=task.state in FAILED and has_dead_waiter(tx, task),
    )


class Details(Struct, frozen=True):
    """Extra details for one task in a list: its total cost, and an excerpt that matches the search.

    `source` names where the excerpt comes from, such as `output` or `note`.
    """

    cost: RunCost | None = None
    in_workflow: bool = False
    children: int = 0
    source: str = ""
    excerpt: str = ""
    has_reason: bool = False  # it was cancelled or, if it is dead, dismissed


def list_details(
    tx: Transaction, runtime: Runtime, caller: Caller, words_by_task: dict[str, list[str]]
) -> dict[str, Details]:
    """Return the details of each task, keyed by its id.

    `words_by_task` maps each task id to the search words that its excerpt should show. Access is not checked
    again, so pass only tasks that the caller's own search returned.
    """
    rows: list[TaskExtras] = tx.all("extras_of_tasks", task_ids=json_text(list(words_by_task)))
    texts = _texts(tx, caller, [row for row in rows if words_by_task[row.task_id]])
    lineages = Lineages(tx, (row.serial for row in rows))
    origins = json_text([lineages.origin(row.serial) for row in rows])
    run_costs = tx.all("run_costs", serials=origins, queues=tasks.queue_filter(tx, caller, None))
    costs = {cost.origin: cost for cost in run_costs}
    return {
        row.task_id: Details(
            costs.get(lineages.origin(row.serial)),
            row.parent_id is not None or row.children > 0,
            row.children,
            *_excerpt(texts.get(row.serial, []), words_by_task[row.task_id]),
            has_reason=row.cancel_reason is not None,
        )
        for row in rows
    }


def word_pattern(words: Sequence[str]) -> re.Pattern[str]:
    """Return a regular expression that captures any of `words`, ignoring case.

    If `words` is empty, the expression never matches.
    """
    choices = "|".join(map(re.escape, sorted(words, key=len, reverse=True)))
    return re.compile(f"({choices or '(?!)'})", re.IGNORECASE)


def _texts(
    tx: Transaction, caller: Caller, rows: list[TaskExtras]
) -> dict[int, list[tuple[str, str | None]]]:
    texts = {
        row.serial: [("error", row.last_error), ("question", row.park_reason), ("reason", row.cancel_reason)]
        for row in rows
    }
    if not rows:
        return texts
    serials = json_text(list(texts))
    for source, statement in (("output", "last_outputs"), ("note", "notes_of_tasks")):
        for entry in tx.all(statement, serials=serials):
            texts[entry.serial].append((source, (entry.text or b"").decode(errors="replace")))
    if caller.workspace_id is None:  # a workspace's API keys may read a brief only under a lease
        for entry in tx.all("briefs_of", serials=serials):
            texts[entry.serial].append(("input", (entry.brief or b"").decode(errors="replace")))
    return texts


def _excerpt(texts: list[tuple[str, str | None]], words: list[str]) -> tuple[str, str]:
    """Return the source and a redacted excerpt of the first `(source, text)` pair with a search word."""
    pattern = word_pattern(words)
    for source, whole in texts:
        if not whole or not (first := pattern.search(whole)):
            continue
        start = 0 if source == "error" else max(0, first.start() - _REDACTED_CHARS)
        stop = first.end() + _REDACTED_CHARS
        shown = whole[:start] + redact(whole[start:stop])
        for text in _readable(shown) if source in ("output", "input") else [shown]:
            match = pattern.search(text)
            if match is None:
                continue
            begin = max(0, match.start() - _CHARS_BEFORE)
            end = match.end() + _CHARS_AFTER
            before, after = (
                _WHITESPACE.sub(" ", part) for part in (text[begin : match.start()], text[match.end() : end])
            )
            return source, f"{'…' if begin else ''}{before}{match[0]}{after}{'…' if end < len(text) else ''}"
    return "", ""


def _readable(document: str) -> Iterator[str]:
    """Yield each string value in a JSON document, and then the raw JSON.

    The caller searches these texts in order for an excerpt to display, so the readable ones come first.
    """
    for string in _STRING.finditer(document, 0, _PARSED_CHARS_MAX):
        if not string[2]:  # a string that a colon follows is a key
            yield string[1].replace('\\"', '"')
    yield document


class RecentThroughput(Struct, frozen=True):
    """The number of completed tasks per queue and minute.

    `place` is the position in the event log up to which tasks were counted. Pass it to the next call to count
    only newer completions.
    """

    minutes: list[DoneInMinute]
    place: int
    since: int | None  # the start of the counted period, if it is shorter than an hour
    now: int


def recent_throughput(
    tx: Transaction, runtime: Runtime, caller: Caller, request: int | None
) -> RecentThroughput:
    """Count how many tasks each queue completed in each minute.

    `request` is a cursor into the event log: only events after that sequence number are counted. Pass None to
    count the last hour, up to 500,000 events.
    """
    last = tx.one("last_seq").value or 0
    place = request
    since = None
    if place is None:
        place = first_event_at(tx, tx.now - HOUR_US, last) - 1
        if place < last - EVENTS_SEARCHED_MAX:
            place = last - EVENTS_SEARCHED_MAX
            since = tx.one("event_from", seq=place + 1).at
    done = tx.all(
        "done_by_minute",
        after=place,
        until=last,
        submitted=EVENT_NUMBER["submitted"],
        succeeded='%"ok":true%',
    )
    return RecentThroughput(done, last, since, tx.now)


def paused_until(tx: Transaction, runtime: Runtime, caller: Caller, request: None) -> dict[str, str | None]:
    """Return the caller's paused queues, each with the time at which it resumes by itself, or None."""
    ends = {row.name: rfc3339(row.mark) for row in tx.all("timed_pauses_of_queues", now=tx.now)}
    return {
        queue.name: None if queue.paused else ends[queue.name]
        for queue in tasks.visible_queues(tx, caller)
        if queue.paused or queue.name in ends
    }


class Snapshot(Struct, frozen=True):
    """The latest event number (`seq`), and the queues that have changed since an earlier snapshot.

    `changed` is one of:

    - A set of queue names. An event that belongs to no queue adds None to the set.
    - None, if it is unknown what has changed.
    """

    seq: int
    running: dict[str, int]  # covers progress, transcripts and steps, which write no event
    changed: frozenset[str | None] | None


def snapshot(tx: Transaction, runtime: Runtime, earlier: Snapshot | None) -> Snapshot:
    """Find out which queues have had activity since `earlier`, the result of the previous call."""
    seq = tx.one("last_seq").value or 0
    running = {row.name: row.mark for row in tx.all("marks_of_running")}
    if earlier is None or not 0 <= seq - earlier.seq <= _EVENTS_READ_MAX:
        return Snapshot(seq, running, None)
    logged = tx.all("queues_with_events", after=earlier.seq, until=seq) if seq > earlier.seq else []
    changed_marks = {name for name, _ in running.items() ^ earlier.running.items()}
    return Snapshot(seq, running, frozenset(changed_marks | {row.name for row in logged}))
