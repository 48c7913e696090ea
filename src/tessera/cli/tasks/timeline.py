"""Build the timeline that `tessera logs` prints: a task's history and transcript, in time order.

The timeline includes follow-up tasks: merge tasks ("landings") and tasks to make requested changes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from msgspec import Struct, structs

from tessera.changes import related_tasks
from tessera.cli.common.text_layout import Group, Renderable, Text, moment, view
from tessera.cli.tasks import step_views, work_outputs
from tessera.cli.tasks.history import Entry, HistoryReader, TaskHistory, _entry_text, _heading
from tessera.core.errors import Forbidden, NotFound, Unavailable
from tessera.core.limits import PAGE_MAX
from tessera.core.states import ENDED_STATES
from tessera.library import Tessera
from tessera.models import Doubt, TaskView
from tessera.queue.transcripts import display
from tessera.queue.transcripts.models import TranscriptEntry

_INDENT: Final = "    "
# A landing gives up its lease whenever it waits, and is edited to wake it.
_ROUTINE: Final = ("landing dependencies ended", "landing edited", "landing released")
_STYLES: Final = {"command": "bold", "tool": "bold", "thought": "dim", "permission": "yellow"}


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


class Timeline(TaskHistory, frozen=True):
    """A task's history, plus the history of its follow-up tasks and the transcripts.

    Attributes:
        related: The history entries of follow-up tasks, which merge the task's branch or address a review.
        transcript: The transcript entries of the task and its follow-up tasks.
    """

    related: list[Entry]
    transcript: list[Recorded]

    def in_order(self) -> list[Entry | Recorded]:
        """Return all entries, oldest first."""
        merged: list[Entry | Recorded] = [*self.entries, *self.related, *self.transcript]
        return sorted(merged, key=lambda entry: entry.at)


class TimelineReader:
    """A reader for the entries that `tessera logs` prints. Each `read` returns only new entries.

    The entries cover the task, its retries, and follow-up tasks such as merging its branch. With
    `is_alone=True`, only the history of the task and its retries is read: no steps, no transcripts and no
    follow-up tasks.

    Attributes:
        running: The id of one of these tasks that was unfinished at the last `read`, or None.
        dead: The id of one of these tasks that failed permanently and was not requeued, or None.
    """

    def __init__(self, store: Tessera, task_id: str, *, with_transcript: bool, is_alone: bool) -> None:
        self._store = store
        self._task_id = task_id
        self._with_transcript = with_transcript
        self._is_alone = is_alone
        self._links: dict[str, str] = {}  # what each landing was last seen to wait for
        self._history = HistoryReader(store, task_id)
        self._cursors: defaultdict[str, int] = defaultdict(int)
        self._step_cursors: defaultdict[str, int] = defaultdict(int)
        self._doubts: set[Doubt] = set()
        self._complete: set[str] = set()  # tasks that had ended when their transcript was read
        self.running: str | None = None
        self.dead: str | None = None

    def read(self) -> Timeline:
        """Return the entries that earlier calls have not returned."""
        if self._is_alone:
            history, _ = self._history.read(())
            self.running = None if history.state in ENDED_STATES else history.task_id
            self.dead = history.task_id if history.state == "dead" else None
            return Timeline(**structs.asdict(history), related=[], transcript=[])
        store = self._store
        steps = related_tasks.steps_of(lambda name, follow: store.task(name, follow=follow), self._task_id)
        roles = {task.task_id: role for role, task in steps}
        history, others = self._history.read([task for _, task in steps])
        related = [structs.replace(entry, type=f"{roles[entry.task_id]} {entry.type}") for entry in others]
        related += [entry for role, task in steps if role == "landing" for entry in self._waiting(task)]
        history = self._with_steps(history, [task.task_id for _, task in steps])
        transcript: list[Recorded] = []
        for _, task in steps if self._with_transcript else ():
            if task.task_id not in self._complete:
                transcript += self._recorded(task.task_id)
            if task.state in ENDED_STATES:
                self._complete.add(task.task_id)
        self.running = next((task.task_id for _, task in steps if task.state not in ENDED_STATES), None)
        replaced = {task.requeued_from for _, task in steps}
        dead = (task.task_id for _, task in steps if task.state == "dead" and task.task_id not in replaced)
        self.dead = next(dead, None)
        return Timeline(**structs.asdict(history), related=related, transcript=transcript)

    def _with_steps(self, history: TaskHistory, task_ids: list[str]) -> TaskHistory:
        """Return `history` plus entries for the new steps of the tasks in `task_ids`.

        A step is a recorded call inside a Python task function. Steps that this method returned before are
        left out.
        """
        entries = list(history.entries)
        incomplete = history.incomplete
        for task_id in (task_id for task_id in task_ids if task_id not in self._complete):
            try:
                page = step_views.read(self._store, task_id, self._step_cursors[task_id])
            except (NotFound, Forbidden):  # the service is older than steps, or hides them from this key
                continue
            except Unavailable as error:
                incomplete = incomplete or error.detail
                continue
            self._step_cursors[task_id] = page.cursor
            for doubt in step_views.doubts_among(page.steps):
                if doubt not in self._doubts:  # a retry inherits it
                    self._doubts.add(doubt)
                    entries.append(Entry(doubt.recorded_at, task_id, "doubt", None, doubt.text))
            for step in (step for step in page.steps if not step.inherited and step.kind != "internal"):
                label = f"{step.kind} failed" if step.error else step.kind
                entries.append(Entry(step.recorded_at, task_id, label, None, step_views.summary(step)))
        return structs.replace(history, entries=sorted(entries, key=lambda e: e.at), incomplete=incomplete)

    def _waiting(self, landing: TaskView) -> Iterator[Entry]:
        """Yield a timeline entry that says what a pull request is waiting for.

        `landing` is the task that will merge the pull request. Nothing is yielded if the pull request's
        status has not changed since the last call.
        """
        if landing.state != "ready" or not landing.not_before:
            return
        from tessera.landing.lifecycle import pull_request_state as state

        saved = state.read(self._store.handover(landing.task_id).checkpoint)
        link = saved.link if saved and saved.waiting_for else None
        if link and self._links.get(landing.task_id) != str(link):
            self._links[landing.task_id] = str(link)
            yield Entry(landing.updated_at, landing.task_id, "landing waits", None, str(link))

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
        self._released: set[str] = set()  # landings whose next lease only continues the previous one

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
                text = work_outputs._output_summary(entry.text or "") if is_output else entry.text
                yield _entry_text(structs.replace(entry, text=text), self._queue)

    def _is_routine(self, entry: Entry) -> bool:
        if entry.type == "landing released":
            self._released.add(entry.task_id)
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
            yield Text(f"{indent}{'permission ' * (entry.type == 'permission')}{text}", style)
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
