"""Merge a task's history with its transcript, and with those of its landings and send-backs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct, structs

from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.cli.tasks.history import Entry, HistoryReader, TaskHistory, entry_text, heading
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.states import ENDED_STATES
from tessera.transcripts import display, related_tasks
from tessera.transcripts.models import TranscriptEntry

if TYPE_CHECKING:
    from tessera.library import Tessera

_INDENT: Final = "    "
_STYLES: Final = {"command": "bold", "tool": "bold", "thought": "dim", "permission": "yellow"}


class Recorded(Struct, frozen=True):
    """An entry of a transcript. It has all fields of `Entry`, and `type` is its kind."""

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
    """A task's history, with that of its landings and send-backs in `related`, and all their transcripts."""

    related: list[Entry]
    transcript: list[Recorded]

    def in_order(self) -> list[Entry | Recorded]:
        """Return all entries, oldest first."""
        merged: list[Entry | Recorded] = [*self.entries, *self.related, *self.transcript]
        return sorted(merged, key=lambda entry: entry.at)


class TimelineReader:
    """Reads a task's timeline incrementally, with only the new entries on each call.

    Attributes:
        running: A task that had not ended at the last `read`, or None if all had.
        dead: The last task, if it is dead.
    """

    def __init__(self, store: Tessera, task_id: str, *, with_transcript: bool) -> None:
        self._store, self._task_id, self._with_transcript = store, task_id, with_transcript
        self._history = HistoryReader(store, task_id)
        self._cursors: defaultdict[str, int] = defaultdict(int)
        self._complete: set[str] = set()  # tasks that had ended when their transcript was read
        self.running: str | None = None
        self.dead: str | None = None

    def read(self) -> Timeline:
        """Return the entries that earlier calls have not returned."""
        store = self._store
        steps = related_tasks.steps_of(lambda name, follow: store.task(name, follow=follow), self._task_id)
        roles = {task.task_id: role for role, task in steps}
        history, others = self._history.read([task for _, task in steps])
        related = [structs.replace(entry, type=f"{roles[entry.task_id]} {entry.type}") for entry in others]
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

    def _recorded(self, task_id: str) -> Iterator[Recorded]:
        more = True
        with suppress(NotFound):  # the service is older than transcripts
            while more:
                page = self._store.transcript(task_id, after=self._cursors[task_id], limit=PAGE_MAX)
                self._cursors[task_id], more = page.cursor, page.more
                for entry in page.entries:
                    details = (entry.attempt, entry.label, entry.exit_code, entry.omitted_bytes)
                    yield Recorded(entry.at, task_id, entry.kind, None, entry.text, *details)


class Printer:
    """Formats consecutive entries. A streamed text, and a command's results, get no separate heading."""

    def __init__(self) -> None:
        self._layout = display.Layout()
        self._task_id: str | None = None
        self._has_transcript = False

    def texts(self, entries: Iterable[Entry | Recorded], *, is_live: bool = False) -> Iterator[Renderable]:
        """Yield the text of each entry. With `is_live`, omit progress, which repeats the transcript."""
        for entry in entries:
            if isinstance(entry, Recorded):
                yield from self._recorded(entry)
            elif not (is_live and self._has_transcript and entry.type == "progress"):
                self._task_id = None
                yield entry_text(entry)

    def _recorded(self, entry: Recorded) -> Iterator[Renderable]:
        if entry.task_id != self._task_id:
            self._layout, self._task_id, self._has_transcript = display.Layout(), entry.task_id, True
        texts = (entry.type, entry.label, entry.text)
        block = self._layout.block(
            TranscriptEntry(0, entry.attempt, entry.at, *texts, entry.exit_code, entry.omitted_bytes)
        )
        if entry.omitted_bytes:
            yield Text(f"{_INDENT}{display.omission(entry.omitted_bytes)}", "yellow")
        indent = f"{_INDENT}| " if entry.type == "output" else _INDENT
        text, style = block.text.replace("\n", f"\n{indent}"), _STYLES.get(entry.type, "")
        if entry.type == "exit":
            style = "dim" if entry.exit_code == 0 else "red"
        if block.continues or (entry.type in display.RESULTS and not block.about):
            yield Text(f"{indent}{'permission ' * (entry.type == 'permission')}{text}", style)
            return
        separator = f"\n{indent}" if entry.type == "output" else ": "
        yield Text.assemble(
            (f"{text_layout.moment(entry.at)}  ", "dim"),
            (f"{entry.type:13}  ", "cyan"),
            (f"{block.about}{separator}" if block.about else "", ""),
            (text, style),
        )


@view
def _timeline(timeline: Timeline) -> Renderable:
    return Group(heading(timeline), *Printer().texts(timeline.in_order()))
