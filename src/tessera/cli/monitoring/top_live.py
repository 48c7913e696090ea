"""The interactive loop of `tessera top`: refresh the dashboard and handle keys.

The selected `Row` holds the ids that keys act on. `dead` is the API's name for a failed task, and `requeue`
for retrying it.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import click
from rich.console import Console, ConsoleDimensions
from rich.text import Text

from tessera.changes import steering
from tessera.cli import pending_reviews
from tessera.cli.common import render, text_layout
from tessera.cli.common.text_layout import Group, Renderable
from tessera.cli.common.user_decisions import require_right_to_answer
from tessera.cli.monitoring.dashboard import Dashboard, read_dashboard
from tessera.cli.monitoring.rows import Row
from tessera.cli.monitoring.terminal_keys import Keys
from tessera.cli.monitoring.top_screen import Window, body
from tessera.cli.review_screen import ReviewScreen
from tessera.cli.workers.steering import person
from tessera.core.documents.exact_json import document
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import shortened, visible
from tessera.landing.dependencies.blocked import Monitor
from tessera.library import Tessera
from tessera.monitoring.triage.paging import full_page
from tessera.team.agents import agent_limits
from tessera.team.open_session import open_session

REFRESH_US: Final = 2 * SECOND_US  # between refreshes
BACKOFF_FACTOR: Final = 5  # after a slow refresh, wait this many times its duration
KEY_SECONDS: Final = 0.25  # the longest time until a resize is noticed
_ANSWER_SHOWN: Final = 60
_YES_NO: Final = {"y": True, "yes": True, "n": False, "no": False}
_NO_ROW: Final = Row("", ())


class LiveView:
    """The state of `tessera top`: the latest dashboard, the selected row and any open task details."""

    def __init__(
        self, store: Tessera, first: Dashboard, root: Path | None, runtime: Runtime, url: str | None = None
    ) -> None:
        self._url = url
        self._store = store
        self._dashboard = first
        self._root = root
        self._monitor = Monitor(store)
        for size in ("COLUMNS", "LINES"):  # exported sizes would hide a resize
            os.environ.pop(size, None)
        self._console = Console(highlight=False, emoji=False, markup=False)
        self._window = Window()
        self._runtime = runtime
        self._due_us = self._runtime.elapsed_us() + REFRESH_US
        self._index = 0
        self._row = first.rows[0] if first.rows else _NO_ROW
        self._user_selected = False  # whether the user moved the selection since the last answer
        self._details: Renderable | None = None
        self._review_screen: ReviewScreen | None = None
        self._message = self._connection_error = ""

    def run(self) -> None:
        """Run the dashboard until the user quits.

        While the user types an answer to a question, the dashboard is hidden so that text can be edited and
        pasted as usual. Both SIGTERM and Ctrl-C restore the terminal before exiting.
        """
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        while action := self._watch():
            self._attempt(action)
            self._due_us = 0

    def _watch(self) -> Callable[[], None] | None:
        """Refresh the dashboard and handle key presses. Return None when the user quits.

        If the user picks an action that cannot run inside the dashboard, such as answering a question, this
        method closes the dashboard and returns a function. The caller runs that function to perform the
        action.
        """
        with self._console.screen(), Keys(sys.stdin.fileno()) as keys:
            size: ConsoleDimensions | None = None  # the size that was last drawn
            while True:
                if self._runtime.elapsed_us() >= self._due_us:
                    self._refresh()
                    size = None
                if size != self._console.size and not keys.has_more:
                    size = self._console.size
                    self._draw()
                key = keys.press(KEY_SECONDS)
                if key == "q":
                    return None
                if key in ("a", "enter") and self._row.is_review and self._details is None:
                    return self._review
                if key == "a" and self._row.question_id:
                    return self._answer
                if key == "m" and self._has_agent:
                    return self._tell
                if key == "o" and (session := self._session):
                    return partial(open_session, self._store, self._root, session, self._runtime)
                if key:
                    self._message = ""
                    self._handle_key(key)
                    size = None

    @property
    def _session(self) -> str:
        """The agent session or task that pressing `o` (open) would open for the selected row.

        The value is a session name or a task id. It is empty if there is nothing to open.
        """
        return "" if self._root is None else self._row.session or self._row.task_id

    @property
    def _has_agent(self) -> bool:
        """True if the selected row is a coding agent's task."""
        row = self._row
        return bool(row.task_id) and not row.dead and row.queue in self._dashboard.names.teams

    @property
    def _may_pause(self) -> bool:
        """True if the user may pause or resume the queue named in the selected row.

        The internal queue for budget approvals is excluded. Pausing it looks like a way to stop the agents
        from spending, but they would keep running.
        """
        queue = self._row.queue
        return queue in self._dashboard.paused or queue not in ("", agent_limits.QUEUE)

    def _refresh(self) -> None:
        began_us = self._runtime.elapsed_us()
        try:
            self._dashboard = read_dashboard(self._store, self._root, self._monitor, self._url)
            if self._details is not None:
                self._open()
        except TesseraError as error:
            self._connection_error = f"No response since {self._dashboard.time}, retrying: {error.detail}"
        else:
            self._connection_error = ""
            self._keep_selection()
        now_us = self._runtime.elapsed_us()
        self._due_us = now_us + max(REFRESH_US, BACKOFF_FACTOR * (now_us - began_us))

    def _keep_selection(self) -> None:
        """Keep the same row selected after a refresh, or the same position if that row is gone.

        If the user has not moved the cursor yet, a row that needs attention is preferred: the cursor jumps to
        the first open question, unless it is already on a question or a failed task.
        """
        rows = self._dashboard.rows
        old = self._row
        indexes = [index for index, row in enumerate(rows) if row.id == old.id]
        if self._details is not None and not indexes:
            self._row = Row(old.id, (), old.queue, old.task_id)
            return
        if not (self._user_selected or old.question_id or old.dead) and self._details is None:
            indexes = [index for index, row in enumerate(rows) if row.question_id] or indexes
        self._index = indexes[0] if indexes else max(min(self._index, len(rows) - 1), 0)
        self._row = rows[self._index] if rows else _NO_ROW

    def _handle_key(self, key: str) -> None:
        step = {"up": -1, "down": 1, "page up": -self._window.room, "page down": self._window.room}.get(key)
        row = self._row
        if step is not None and self._details is not None:
            self._window.first += step
        elif step is not None:
            self._user_selected = True
            self._index = max(min(self._index + step, len(self._dashboard.rows) - 1), 0)
            self._row = self._dashboard.rows[self._index] if self._dashboard.rows else _NO_ROW
        elif self._details is not None and key in ("back", "enter"):
            self._details = None
            self._keep_selection()
        elif key == "enter" and row.task_id:
            self._window.first = 0
            self._attempt(self._open)
        elif key == "r" and row.dead:
            self._attempt(self._requeue)
        elif key == "p" and self._may_pause:
            self._attempt(self._pause)

    def _attempt(self, action: Callable[[], None]) -> None:
        try:
            action()
        except TesseraError as error:
            self._message = f"{error.code}: {error.detail}"

    def _open(self) -> None:
        task_id = self._row.task_id
        parts: list[object] = [self._store.task(task_id), self._store.handover(task_id)]
        jobs = self._store.jobs(task_id)
        if jobs.jobs:
            parts.append(jobs)
        self._details = Group(*map(render.view, parts))

    def _requeue(self) -> None:
        row = self._row
        task_ids = [self._row.task_id]
        if row.cause and self._details is None:
            page = full_page(self._store.find_tasks, PAGE_MAX, state="dead", cause=row.cause, unresolved=True)
            task_ids = [task.task_id for task in reversed(page.tasks)]
        result = self._store.requeue_tasks(task_ids)
        reasons = "" if result.requeued else next(iter(result.passed_over.values()), "Nothing to retry.")
        subject = task_ids[0] if len(task_ids) == 1 else f"{len(result.requeued)} tasks"
        warning = next(iter((result.warnings or {}).values()), "")
        self._message = (
            reasons or f"Retried {subject}. Undo: tessera tasks undo {result.change_id} {warning}".strip()
        )
        self._refresh()

    def _pause(self) -> None:
        queue = self._row.queue
        if queue in self._dashboard.paused:
            self._store.resume_queue(queue)
            self._message = f"{queue} is resumed."
        else:
            self._store.pause_queue(queue)
            self._message = f"{queue} is paused: running tasks continue, but no new ones start."
        self._refresh()

    def _review(self) -> None:
        """Open the review screen for the selected row.

        Unsent comments are kept until the user opens a different review.
        """
        question_id = self._row.question_id
        screen = self._review_screen
        if screen is None or screen.pending.question.question_id != question_id:
            pending = pending_reviews.of_question(self._store, self._store.question(question_id))
            screen = self._review_screen = ReviewScreen(self._store, pending, self._console)
        self._message = screen.run()
        self._user_selected = not self._message

    def _tell(self) -> None:
        if typed := _typed(f"Your message to the agent of {self._row.task_id} (leave empty to go back): "):
            self._message = f"Sent. {steering.tell(self._store, self._row.task_id, typed, person())}"

    def _answer(self) -> None:
        question_id = self._row.question_id
        require_right_to_answer(self._store, question_id)
        question = self._store.question(question_id)
        text_layout.write(render.view(question))
        is_boolean = (
            isinstance(question.answer_schema, dict) and question.answer_schema.get("type") == "boolean"
        )
        expected = "yes or no" if is_boolean else "text or JSON"
        if isinstance(question.answer_schema, dict) and "enum" in question.answer_schema:
            expected = visible(", ".join(map(str, question.answer_schema["enum"])))
        typed = _typed(f"Your answer ({expected}; leave empty to go back): ")
        if not typed:
            return
        try:
            answer = document(typed)
        except (ValueError, RecursionError):
            answer = _YES_NO.get(typed.lower(), typed) if is_boolean else typed
        self._store.answer(question_id, answer)
        self._user_selected = False
        self._message = f"Answered: {shortened(typed, _ANSWER_SHOWN)}"

    def _draw(self) -> None:
        window = self._window
        width = self._console.width
        window.head = Text(self._dashboard.headline, "bold")
        if self._details is None:
            window.body, window.chosen = body(self._dashboard, self._row.id, width)
        else:
            window.body = self._details.drawn()
            window.chosen = None
        message = visible("\n".join(filter(None, (self._connection_error, self._message))))
        window.foot = Text.assemble((f"{message}\n" if message else "", "yellow"), (self._keys(), "bold"))
        self._console.update_screen(window)

    def _keys(self) -> str:
        """Return the footer, which lists the keys that currently have an effect."""
        row = self._row
        pauses = "resume" if row.queue in self._dashboard.paused else "pause"
        opens = "review" if row.is_review else "details" if row.task_id else ""
        keys = (
            ("Up/Down", "choose" if self._details is None else "scroll"),
            ("Enter", opens if self._details is None else "back"),
            ("a", "answer" if row.question_id and not row.is_review else ""),
            ("m", "message" if self._has_agent else ""),
            ("o", "open session" if self._session else ""),
            (
                "r",
                ("retry all" if row.cause and self._details is None else "retry") if row.dead else "",
            ),
            ("p", f"{pauses} {row.queue}" if self._may_pause else ""),
            ("q", "quit"),
        )
        return "   ".join(f"{key} {label}" for key, label in keys if label)


def _typed(prompt: str) -> str:
    """Read a line from the user. Return an empty string if they cancel."""
    import readline  # noqa: F401 - `input` edits lines with it

    try:
        return input(prompt).strip()
    except (KeyboardInterrupt, EOFError):
        click.echo()
        return ""
