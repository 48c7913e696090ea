"""Assemble a task's history from its results, notes, questions and events."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from tessera import models
from tessera.changes.related_tasks import REQUEUES_MAX
from tessera.cli.common import answer_text, text_layout
from tessera.cli.common.text_layout import Renderable, Text
from tessera.cli.handover.views import progress_text
from tessera.cli.tasks.views import shown_state
from tessera.core.agent_names import agent_name
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import EVENTS_PAGE_MAX, PAGE_MAX
from tessera.core.states import state_word
from tessera.core.task_addresses import addresses_of
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera.library import Tessera

EVENT_PAGES_MAX: Final = 20  # per read; the event log has no index by task
_PREFIX_CHARS: Final = 37  # an entry's time and label
# The events to show, by their label. Results, notes and questions are read directly, as events lack their
# text.
_EVENTS: Final = {
    "claimed": "started", "retry_scheduled": "will retry", "lease_lapsed": "lease expired",
    "released": "released", "split": "split", "parent_ready": "children ended",
    "dependencies_met": "dependencies ended", "parked": "parked", "resumed": "resumed",
    "park_expired": "park expired", "edited": "edited", "held_back": "waits for a retry",
}  # fmt: skip


class Entry(Struct, frozen=True):
    """One thing that happened to a task."""

    at: str
    task_id: str
    type: str
    worker: str | None = None
    text: str | None = None


class TaskHistory(Struct, frozen=True):
    """A task's history entries, oldest first.

    If the task was requeued, `task_id` and `state` describe the newest task that replaced it.
    """

    task_id: str
    title: str
    queue: str
    state: str
    entries: list[Entry]
    incomplete: str | None  # why entries are missing, if that is known
    wait_reason: str | None


class HistoryReader:
    """A reader that returns a task's history incrementally, with only the new entries on each call."""

    def __init__(self, store: Tessera, task_id: str) -> None:
        self._store = store
        self._task_id = task_id
        self._cursor: int | None = None
        self._seen: set[Entry] = set()
        self._incomplete: str | None = None

    def read(self, related: Sequence[models.TaskView]) -> tuple[TaskHistory, list[Entry]]:
        """Return the history entries that are new since this method was last called.

        The result is `(history, others)`. `history` covers this reader's task and any tasks that `tessera
        retry` created to replace it. `others` holds the entries of the tasks in `related`.
        """
        own = self.lineage()
        latest = own[-1]
        own_ids = {task.task_id for task in own}
        tasks = own + [task for task in related if task.task_id not in own_ids]
        handover = self._store.handover(latest.task_id)
        entries = [entry for task in tasks for entry in self._entries(task)] + list(self._events(tasks))
        if progress := handover.progress:
            entries.append(Entry(progress.told_at, latest.task_id, "progress", None, progress_text(progress)))
        entries = [entry for entry in entries if entry not in self._seen]
        entries.sort(key=lambda entry: entry.at)
        self._seen.update(entries)
        others = [entry for entry in entries if entry.task_id not in own_ids]
        entries = [entry for entry in entries if entry.task_id in own_ids]
        return TaskHistory(
            latest.task_id,
            handover.title,
            latest.queue,
            latest.state,
            entries,
            self._incomplete,
            latest.wait_reason,
        ), others

    def lineage(self) -> list[models.TaskView]:
        """Return this reader's task together with its earlier and later retries, oldest first.

        A requeue replaces a task with a new one. This follows the chain in both directions.
        """
        tasks = [self._store.task(self._task_id)]
        with suppress(NotFound, Forbidden):  # removed by retention, or in a queue that the key cannot read
            self._add_predecessors(tasks)
        if tasks[-1].state in ("dead", "cancelled"):
            later: list[models.TaskView] = []
            with suppress(NotFound, Forbidden):
                later.append(self._store.task(self._task_id, follow=True))
                self._add_predecessors(later)
            tasks += later
        return sorted({task.task_id: task for task in tasks}.values(), key=lambda task: task.created_at)

    def _add_predecessors(self, tasks: list[models.TaskView]) -> None:
        while earlier := tasks[0].requeued_from:
            if len(tasks) > REQUEUES_MAX:
                self._incomplete = f"only {REQUEUES_MAX} requeues are followed back"
                return
            tasks.insert(0, self._store.task(earlier))

    def _entries(self, task: models.TaskView) -> Iterator[Entry]:
        store = self._store
        task_id = task.task_id
        how = "requeued" if task.requeued_from else "enqueued"
        route = "".join(f", {word} {name}" for word, name in addresses_of(task.labels).items())
        yield Entry(task.created_at, task_id, how, None, f"as {task_id}{route}")
        results = store.results(task_id)
        brief = json_text(task.brief)
        for result in results:
            text = json_text(result.output) if result.ok else result.error and redact(result.error, brief)
            yield Entry(result.submitted_at, task_id, "done" if result.ok else "failed", result.worker, text)
        notes = store.notes(task_id=task_id, limit=PAGE_MAX)
        questions = store.questions(task_id=task_id, limit=PAGE_MAX)
        if notes.next or questions.next:
            self._incomplete = "`tessera notes list` and `tessera questions list` have more"
        for note in notes.notes:
            yield Entry(note.created_at, task_id, "note", note.worker, note.text)
        for asked in questions.questions:
            yield Entry(asked.asked_at, task_id, "question", asked.asked_by, asked.question)
            if asked.withdrawn_at:
                yield Entry(asked.withdrawn_at, task_id, "answer", None, "(the question was withdrawn)")
            elif asked.answered_at:
                yield Entry(asked.answered_at, task_id, "answer", asked.answered_by, json_text(asked.answer))
        if task.state == "cancelled":
            yield Entry(task.updated_at, task_id, "cancelled", None, task.cancel_reason)
        elif task.state == "dead":
            is_shown = results and results[-1].error == task.last_error
            error = task.last_error and redact(task.last_error, brief)
            yield Entry(task.updated_at, task_id, "dead", None, None if is_shown else error)

    def _events(self, tasks: list[models.TaskView]) -> Iterator[Entry]:
        """Yield history entries for `tasks` from the event log.

        Each call reads the log from where the previous call stopped, up to the time when any of `tasks` last
        changed.
        """
        task_ids = {task.task_id for task in tasks}
        until = max(task.updated_at for task in tasks)
        try:
            if self._cursor is None:
                self._cursor = self._cursor_before(min(task.created_at for task in tasks))
            for _ in range(EVENT_PAGES_MAX):
                events = self._store.events(self._cursor, EVENTS_PAGE_MAX)
                for event in events:
                    if event.at > until:
                        return
                    self._cursor = event.seq
                    if event.task_id and event.task_id in task_ids and event.type in _EVENTS:
                        yield Entry(event.at, event.task_id, _EVENTS[event.type], event.worker)
                if len(events) < EVENTS_PAGE_MAX:
                    return
            self._incomplete = f"only {EVENT_PAGES_MAX * EVENTS_PAGE_MAX:,} events were searched for claims"
        except ScopeDenied:
            self._incomplete = "claims and expired leases are shown only to API keys with the admin scope"

    def _cursor_before(self, time: str) -> int:
        """Find where in the event log to start reading, so that no event from `time` onward is missed.

        Return a cursor that is at most one page before the first such event.
        """

        def is_earlier(cursor: int) -> bool:
            return any(event.at < time for event in self._store.events(cursor, 1))

        cursor = 0
        step = EVENTS_PAGE_MAX
        while is_earlier(cursor + step):
            cursor = cursor + step
            step = step * 2
        while (step := step // 2) >= EVENTS_PAGE_MAX:
            cursor += step * is_earlier(cursor + step)
        return cursor


def _heading(history: TaskHistory) -> Renderable:
    """Show a task's title, state and queue."""
    retried = "retried, now " * any(entry.task_id != history.task_id for entry in history.entries)
    state = shown_state(history.state, history.wait_reason)
    title = visible(f"{history.title or history.task_id} ({retried}{state}, queue {history.queue})")
    return Text(text_layout.flowed(title), "bold")


def _room_for_detail() -> int:
    return (text_layout.terminal_width() or text_layout.NATURAL_WIDTH) - _PREFIX_CHARS


def _entry_text(entry: Entry, queue: str) -> Renderable:
    """Format one history entry of a task in `queue` with its time, type, worker and text."""
    text = entry.text or ""
    event = entry.type.rpartition(" ")[2]
    if event == "dead" and not text:
        text = "failed permanently"
    worker = visible(agent_name(entry.worker, entry.task_id, queue))
    text = answer_text.whole(text) if event in ("done", "failed") else visible(text.rstrip())
    detail = ": ".join(filter(None, (worker, text))).replace("\n", "\n    ")
    if event == "done" and ("\n" in text or len(detail) > _room_for_detail()):
        detail = f"{worker}:\n{text_layout.flowed(textwrap.indent(text, '    '))}"
    style = text_layout.STYLES.get(state_word(event), "")
    name = entry.type.removesuffix(event) + ("retried" if event == "requeued" else state_word(event))
    label = f"{name:13}  " if detail else name
    return Text.assemble((f"{text_layout.moment(entry.at)}  ", "dim"), (label, style), (detail, ""))
