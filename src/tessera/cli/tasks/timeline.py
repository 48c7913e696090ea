"""Build the timeline that `tessera logs` prints: a task's history and transcript, in time order.

The history comes from the task's results, notes, questions and events. For a change, it also has the
end of each round, and marks what the merge worker did as "landing".

A retry is stored as a new task, and a task together with its retries is its lineage. `dead` is the API's name
for a task that has failed permanently.
"""

from __future__ import annotations

import json
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from msgspec import Struct, structs

from tessera import models
from tessera.changes import lookups
from tessera.changes.change import Phase
from tessera.changes.models import StoredChange
from tessera.changes.state import state_of
from tessera.cli.common import answer_text, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.cli.handover import progress_text
from tessera.cli.tasks import steps
from tessera.cli.tasks.views import shown_state
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, Unavailable
from tessera.core.limits import EVENTS_PAGE_MAX, PAGE_MAX
from tessera.core.redaction import redact
from tessera.core.states import ENDED_STATES, state_word
from tessera.core.task_addresses import addresses_of, agent_name
from tessera.core.text.safe_text import visible
from tessera.core.timestamps import moment
from tessera.library import Tessera
from tessera.models import Doubt, TaskView
from tessera.queue.transcripts import display
from tessera.queue.transcripts.models import TranscriptEntry

EVENT_PAGES_MAX: Final = 20  # per read; the event log has no index by task
REQUEUES_MAX: Final = 20  # earlier tasks that are followed back
_PREFIX_CHARS: Final = 37  # an entry's time and label
# The events to show, by their label. Results, notes and questions are read directly, as events lack their
# text.
_EVENTS: Final = {
    "claimed": "started", "retry_scheduled": "will retry", "lease_lapsed": "lease expired",
    "released": "released", "split": "split", "parent_ready": "children ended",
    "dependencies_met": "dependencies ended", "parked": "parked", "resumed": "resumed",
    "park_expired": "park expired", "edited": "edited", "held_back": "waits for a retry",
}  # fmt: skip
_INDENT: Final = "    "
# These are the merge worker's while a change is landing.
_OF_LEASES: Final = (*_EVENTS.values(), "failed")
# The merge worker gives up its lease whenever it waits, and the task is edited to wake it.
_ROUTINE: Final = ("landing dependencies ended", "landing edited", "landing released")
_STYLES: Final = {"command": "bold", "tool": "bold", "thought": "dim", "permission": "yellow"}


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

    def read(self, tasks: Sequence[models.TaskView]) -> TaskHistory:
        """Return the entries of `tasks` that earlier calls have not returned. The last task is the newest."""
        latest = tasks[-1]
        handover = self._store.handover(latest.task_id)
        entries = [entry for task in tasks for entry in self._entries(task)] + list(self._events(tasks))
        if progress := handover.progress:
            entries.append(Entry(progress.told_at, latest.task_id, "progress", None, progress_text(progress)))
        entries = [entry for entry in entries if entry not in self._seen]
        entries.sort(key=lambda entry: entry.at)
        self._seen.update(entries)
        return TaskHistory(
            latest.task_id,
            handover.title,
            latest.queue,
            latest.state,
            entries,
            self._incomplete,
            latest.wait_reason,
        )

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
        for question in questions.questions:
            yield Entry(question.asked_at, task_id, "question", question.asked_by, question.question)
            if question.withdrawn_at:
                yield Entry(question.withdrawn_at, task_id, "answer", None, "(the question was withdrawn)")
            elif question.answered_at:
                yield Entry(
                    question.answered_at, task_id, "answer", question.answered_by, json_text(question.answer)
                )
        if task.state == "cancelled":
            yield Entry(task.updated_at, task_id, "cancelled", None, task.cancel_reason)
        elif task.state == "dead":
            is_shown = results and results[-1].error == task.last_error
            error = task.last_error and redact(task.last_error, brief)
            yield Entry(task.updated_at, task_id, "dead", None, None if is_shown else error)

    def _events(self, tasks: Sequence[models.TaskView]) -> Iterator[Entry]:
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

        # Double the step until it overshoots, and then halve it, as in a binary search.
        cursor = 0
        step = EVENTS_PAGE_MAX
        while is_earlier(cursor + step):
            cursor = cursor + step
            step = step * 2
        while (step := step // 2) >= EVENTS_PAGE_MAX:
            if is_earlier(cursor + step):
                cursor += step
        return cursor


class Recorded(Struct, frozen=True):
    """A transcript entry in a timeline, such as an agent's message, a command or its output."""

    at: str
    task_id: str
    type: str
    worker: str | None
    text: str
    attempt: int
    label: str
    exit_code: int | None
    omitted_bytes: int


class Timeline(TaskHistory, frozen=True, omit_defaults=True):
    """A task's history and transcript.

    Attributes:
        related: For a change, the ends of its rounds and what the merge worker did.
        transcript: The transcript entries of the task and its retries.
        change_state: The stage of a change, or its status once it has ended.
    """

    related: list[Entry]
    transcript: list[Recorded]
    change_state: str | None = None

    def in_order(self) -> list[Entry | Recorded]:
        """Return all entries, oldest first."""
        merged: list[Entry | Recorded] = [*self.entries, *self.related, *self.transcript]
        return sorted(merged, key=lambda entry: entry.at)


class TimelineReader:
    """A reader for the entries that `tessera logs` prints. Each `read` returns only new entries.

    The entries cover the task and its retries. With `is_alone=True`, only their history is read: no steps,
    no transcripts and no rounds.

    Attributes:
        running: The id of the newest task if it was unfinished at the last `read`, or None.
        dead: The id with which to retry that task if it has failed permanently, or None.
    """

    def __init__(self, store: Tessera, task_id: str, *, with_transcript: bool, is_alone: bool) -> None:
        self._store = store
        self._task_id = task_id
        self._with_transcript = with_transcript
        self._is_alone = is_alone
        self._link = ""  # what the pull request was last seen to wait for
        self._round_entries: set[Entry] = set()
        self._history = HistoryReader(store, task_id)
        self._cursors: defaultdict[str, int] = defaultdict(int)
        self._step_cursors: defaultdict[str, int] = defaultdict(int)
        self._doubts: set[Doubt] = set()
        self._complete: set[str] = set()  # tasks that had ended when their transcript was read
        self.running: str | None = None
        self.dead: str | None = None

    def read(self) -> Timeline:
        """Return the entries that earlier calls have not returned."""
        found = lookups.find_change(self._store, self._task_id)
        tasks = self._tasks_of(found) if found else self._history.lineage()
        history = self._history.read(tasks)
        self.running = None if history.state in ENDED_STATES else history.task_id
        own_id = found.change.change_id if found else history.task_id
        self.dead = own_id if history.state == "dead" else None
        if self._is_alone:
            return Timeline(**structs.asdict(history), related=[], transcript=[])
        history = self._with_steps(history, [task.task_id for task in tasks])
        transcript: list[Recorded] = []
        for task in tasks if self._with_transcript else ():
            if task.task_id not in self._complete:
                transcript += self._recorded(task.task_id)
            if task.state in ENDED_STATES:
                self._complete.add(task.task_id)
        timeline = Timeline(**structs.asdict(history), related=[], transcript=transcript)
        return self._with_change(timeline, found) if found else timeline

    def _tasks_of(self, found: StoredChange) -> list[TaskView]:
        earlier = []
        for task_id in found.task_ids[-REQUEUES_MAX - 1 :]:
            with suppress(
                NotFound, Forbidden
            ):  # removed by retention, or in a queue that the key cannot read
                earlier += [self._store.task(task_id)] if task_id != found.task.task_id else []
        return [*earlier, found.task]

    def _with_change(self, timeline: Timeline, found: StoredChange) -> Timeline:
        """Add a change's rounds and stage, and set the merge worker's entries apart from the agent's."""
        moves = list(_round_entries(found))
        moved_at = {entry.at for entry in moves}
        related = [entry for entry in moves if entry not in self._round_entries]
        self._round_entries.update(moves)
        entries = []
        for entry in timeline.entries:
            if entry.type in ("released", "resumed", "edited") and entry.at in moved_at:  # the move itself
                continue
            _, phase = lookups.phase_at(found.change, found.rounds, entry.at)
            if phase is Phase.LANDING and entry.type in _OF_LEASES:
                related.append(structs.replace(entry, type=f"landing {entry.type}"))
            else:
                entries.append(entry)
        related += self._waiting(found)
        related.sort(key=lambda entry: entry.at)
        state = state_of(found.change, lookups.facts_of(self._store, found))
        word = state.status if found.has_ended else state.stage
        return structs.replace(timeline, entries=entries, related=related, change_state=str(word))

    def _with_steps(self, history: TaskHistory, task_ids: list[str]) -> TaskHistory:
        """Return `history` plus entries for the new steps of the tasks in `task_ids`.

        A step is a recorded call inside a Python task function. Steps that this method returned before are
        left out.
        """
        entries = list(history.entries)
        incomplete = history.incomplete
        for task_id in (task_id for task_id in task_ids if task_id not in self._complete):
            try:
                page = steps.read_steps(self._store, task_id, self._step_cursors[task_id])
            except (NotFound, Forbidden):  # the service is older than steps, or hides them from this key
                continue
            except Unavailable as error:
                incomplete = incomplete or error.detail
                continue
            self._step_cursors[task_id] = page.cursor
            for doubt in steps.doubts_among(page.steps):
                if doubt not in self._doubts:  # a retry inherits it
                    self._doubts.add(doubt)
                    entries.append(Entry(doubt.recorded_at, task_id, "doubt", None, doubt.text))
            for step in (step for step in page.steps if not step.inherited and step.kind != "internal"):
                label = f"{step.kind} failed" if step.error else step.kind
                entries.append(Entry(step.recorded_at, task_id, label, None, steps.step_summary(step)))
        return structs.replace(
            history, entries=sorted(entries, key=lambda entry: entry.at), incomplete=incomplete
        )

    def _waiting(self, found: StoredChange) -> Iterator[Entry]:
        """Yield what a change's pull request is waiting for, unless that is the same as at the last call."""
        task = found.task
        if task.state != "ready" or not task.not_before or found.change.phase is not Phase.LANDING:
            return
        from tessera.landing.lifecycle import pull_request_state

        saved = pull_request_state.read(found.checkpoint)
        link = saved.link if saved and saved.waiting_for else None
        if link and self._link != str(link):
            self._link = str(link)
            yield Entry(task.updated_at, task.task_id, "landing waits", None, self._link)

    def _recorded(self, task_id: str) -> Iterator[Recorded]:
        more = True
        with suppress(NotFound):  # the service is older than transcripts
            while more:
                page = self._store.transcript(task_id, after=self._cursors[task_id], limit=PAGE_MAX)
                self._cursors[task_id] = page.cursor
                more = page.more
                for entry in filter(display.is_shown, page.entries):
                    details = (entry.attempt, entry.label, entry.exit_code, entry.omitted_bytes)
                    yield Recorded(entry.at, task_id, entry.kind, None, entry.text, *details)


def _round_entries(found: StoredChange) -> Iterator[Entry]:
    """Yield each hand-over of a change to the merge worker, and each return to an agent."""
    for each in found.rounds:
        is_result = each.number == found.change.round and found.change.phase is not Phase.LANDING
        if each.submitted_at and not is_result and not found.change.source:
            yield Entry(each.submitted_at, each.task_id, "agent done", each.worker, json_text(each.output))
        if each.ended_at and each.why:
            yield Entry(each.ended_at, each.task_id, "sent back", None, redact(each.why))


class Printer:
    """Formats timeline entries for the terminal, in order.

    An entry that continues the previous one, such as a command's output, is printed without a new timestamp
    and label.
    """

    def __init__(self, queue: str) -> None:
        self._queue = queue
        self._layout = display.Layout()
        self._task_id: str | None = None
        self._has_transcript = False
        self._released: set[str] = set()  # tasks whose next lease only continues the previous one

    def texts(self, entries: Iterable[Entry | Recorded], *, is_live: bool = False) -> Iterator[Renderable]:
        """Format entries of a task's history and transcript for the terminal.

        `is_live` is for `tessera logs --follow`. It hides progress updates once the agent's transcript has
        appeared, because they would repeat the transcript.
        """
        for entry in entries:
            if isinstance(entry, Recorded):
                yield from self._recorded(entry)
            elif not (
                self._is_routine(entry) or (is_live and self._has_transcript and entry.type == "progress")
            ):
                self._task_id = None
                is_output = entry.text and entry.type.endswith("done")
                text = _output_summary(entry.text or "") if is_output else entry.text
                yield _entry_text(structs.replace(entry, text=text), self._queue)

    def _is_routine(self, entry: Entry) -> bool:
        if entry.type == "landing released":
            self._released.add(entry.task_id)
        elif entry.type == "agent done":
            self._released.discard(entry.task_id)
        elif entry.type == "landing started" and entry.task_id in self._released:
            self._released.remove(entry.task_id)
            return True
        return entry.type in _ROUTINE

    def _recorded(self, entry: Recorded) -> Iterator[Renderable]:
        if entry.task_id != self._task_id:
            self._layout = display.Layout()
            self._task_id = entry.task_id
            self._has_transcript = True
        texts = (entry.type, entry.label, entry.text)
        block = self._layout.block(
            TranscriptEntry(0, entry.attempt, entry.at, *texts, entry.exit_code, entry.omitted_bytes)
        )
        if entry.omitted_bytes:
            yield Text(f"{_INDENT}{display.omission(entry.omitted_bytes)}", "yellow")
        indent = f"{_INDENT}| " if entry.type == "output" else _INDENT
        text = block.text.replace("\n", f"\n{indent}")
        style = _STYLES.get(entry.type, "")
        if entry.type == "exit":
            style = "dim" if entry.exit_code == 0 else "red"
        if block.continues or (entry.type in display.RESULTS and not block.about):
            yield Text(f"{indent}{'permission ' if entry.type == 'permission' else ''}{text}", style)
            return
        separator = f"\n{indent}" if entry.type == "output" else ": "
        yield Text.assemble(
            (f"{moment(entry.at)}  ", "dim"),
            (f"{entry.type:13}  ", "cyan"),
            (f"{block.about}{separator}" if block.about else "", ""),
            (text, style),
        )


@view
def _timeline(timeline: Timeline) -> Renderable:
    return Group(_heading(timeline), *Printer(timeline.queue).texts(timeline.in_order()))


def _heading(history: Timeline) -> Renderable:
    """Show a task's title, state and queue."""
    retried = "retried, now " if any(entry.task_id != history.task_id for entry in history.entries) else ""
    state = history.change_state or shown_state(history.state, history.wait_reason)
    title = visible(f"{history.title or history.task_id} ({retried}{state}, queue {history.queue})")
    return Text(text_layout.flowed(title), "bold")


def _entry_text(entry: Entry, queue: str) -> Renderable:
    """Format one history entry of a task in `queue` with its time, type, worker and text."""
    text = entry.text or ""
    event = entry.type.rpartition(" ")[2]
    if event == "dead" and not text:
        text = "failed permanently"
    worker = visible(agent_name(entry.worker, entry.task_id, queue))
    text = answer_text.whole(text) if event in ("done", "failed") else visible(text.rstrip())
    detail = ": ".join(filter(None, (worker, text))).replace("\n", "\n    ")
    room = (text_layout.terminal_width() or text_layout.NATURAL_WIDTH) - _PREFIX_CHARS
    if event == "done" and ("\n" in text or len(detail) > room):
        detail = f"{worker}:\n{text_layout.flowed(textwrap.indent(text, '    '))}"
    style = text_layout.STYLES.get(state_word(event), "")
    name = entry.type.removesuffix(event) + ("retried" if event == "requeued" else state_word(event))
    label = f"{name:13}  " if detail else name
    return Text.assemble((f"{moment(entry.at)}  ", "dim"), (label, style), (detail, ""))


def _output_summary(text: str) -> str:
    """Summarize the JSON output of a change, as in "landed in main as 5d1c0e7b9a3f".

    Return the whole output of any other kind of task.
    """
    output = json.loads(text)
    match output:
        case {"landed": str(commit), "into": str(target), "branch": str(), **rest}:
            url = rest.get("pull_request")
            through = f", through {url}" if url else ""
            return f"landed in {target} as {commit[:12]}{through}"
        case {"landed": None, "why": str(why), "branch": str(), **rest}:
            first_line = why.partition("\n")[0]
            return f"{'sent back' if 'sent_back_as' in rest else 'not landed'}: {first_line}"
        case {"landed": None, "accepted_by": name}:
            return "accepted without changes" + (f" by {name}" if name else "")
        case {"answer": str(answer), "branch": str(branch), "commit": str(), "base": str()}:
            return f"on the branch {branch}: {answer}"
    return answer_text.whole(output)
