"""`tessera top` in a terminal: it looks again and again, and does what the keys say."""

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

from tessera.cli.common import show_answer, text_layout
from tessera.cli.common.text_layout import Group, Shown
from tessera.cli.monitoring.terminal_keys import Keys
from tessera.cli.monitoring.top_picture import Line, Picture, picture
from tessera.cli.monitoring.top_screen import Window, body
from tessera.core.clock_and_chance import real_runtime
from tessera.core.errors import TesseraError
from tessera.core.exact_json import document
from tessera.core.limits import SECOND_US
from tessera.core.safe_text import shortened, visible
from tessera.library import Tessera
from tessera.swarm import agent_limits
from tessera.swarm.open_session import sit_down

LOOK_US: Final = 2 * SECOND_US  # between two looks at the store
TIMES: Final = 5  # a look that took long is followed by a pause of so many times that
KEY_SECONDS: Final = 0.25  # after this time at most, a terminal of another size is noticed
_ANSWER_SHOWN: Final = 60
_NOTHING: Final = Line("", ())


class LiveView:
    """The last picture, the chosen line, and the details of a task while they are open."""

    def __init__(self, store: Tessera, first: Picture, root: Path | None) -> None:
        self._store, self._picture, self._root = store, first, root
        for size in ("COLUMNS", "LINES"):  # as a shell may have exported them: the terminal's size may change
            os.environ.pop(size, None)
        self._console = Console(highlight=False, emoji=False, markup=False)
        self._window = Window()
        self._elapsed_us = real_runtime().elapsed_us
        self._due_us = self._elapsed_us() + LOOK_US
        self._place = 0
        self._line = first.lines[0] if first.lines else _NOTHING
        self._is_chosen = False  # by a person's key, since the last answer
        self._details: Shown | None = None
        self._said = self._trouble = ""

    def run(self) -> None:
        """Show it until somebody quits. A question is answered on the terminal's usual screen, where text can
        be edited and pasted. A signal that ends the program gives the terminal back, as Ctrl-C does.
        """
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        while act := self._watch():
            self._attempt(act)
            self._due_us = 0

    def _watch(self) -> Callable[[], None] | None:
        """Look and act until somebody quits, or wants what needs the usual screen: that is returned."""
        with self._console.screen(), Keys(sys.stdin.fileno()) as keys:
            size: ConsoleDimensions | None = None  # that the screen was drawn for
            while True:
                if self._elapsed_us() >= self._due_us:
                    self._look()
                    size = None
                if size != self._console.size and not keys.has_more:
                    size = self._console.size
                    self._draw()
                key = keys.press(KEY_SECONDS)
                if key == "q":
                    return None
                if key == "a" and self._line.question_id:
                    return self._answer
                if key == "o" and self._session:
                    return partial(sit_down, self._store, self._root, self._session)
                if key:
                    self._said = ""
                    self._act(key)
                    size = None

    @property
    def _session(self) -> str:
        """The live session or the task whose agent can be opened on the chosen line."""
        return "" if self._root is None else self._line.session or self._line.task_id

    @property
    def _may_pause(self) -> bool:
        """Whether the chosen line has a queue to pause or resume. A pause of the queue for the agents' limits
        would stop no agent, only the questions about budgets.
        """
        queue = self._line.queue
        return queue in self._picture.paused or queue not in ("", agent_limits.QUEUE)

    def _look(self) -> None:
        began_us = self._elapsed_us()
        try:
            self._picture = picture(self._store, self._root)
            if self._details is not None:
                self._open()
        except TesseraError as refusal:
            self._trouble = f"No answer since {self._picture.time}, trying again: {refusal.detail}"
        else:
            self._trouble = ""
            self._keep_line()
        now_us = self._elapsed_us()
        self._due_us = now_us + max(LOOK_US, TIMES * (now_us - began_us))

    def _keep_line(self) -> None:
        """Choose the same line in a new picture. If it is gone, choose the one in its place, but for an open
        task: that stays, and needs nobody any more. Unless a person has chosen, a question draws the choice.
        """
        lines, old = self._picture.lines, self._line
        places = [place for place, line in enumerate(lines) if line.about == old.about]
        if self._details is not None and not places:
            self._line = Line(old.about, (), old.queue, old.task_id)
            return
        if not (self._is_chosen or old.question_id or old.dead) and self._details is None:
            places = [place for place, line in enumerate(lines) if line.question_id] or places
        self._place = places[0] if places else max(min(self._place, len(lines) - 1), 0)
        self._line = lines[self._place] if lines else _NOTHING

    def _act(self, key: str) -> None:
        step = {"up": -1, "down": 1, "page up": -self._window.room, "page down": self._window.room}.get(key)
        line = self._line
        if step is not None and self._details is not None:
            self._window.first += step
        elif step is not None:
            self._is_chosen = True
            self._place = max(min(self._place + step, len(self._picture.lines) - 1), 0)
            self._line = self._picture.lines[self._place] if self._picture.lines else _NOTHING
        elif self._details is not None and key in ("back", "enter"):
            self._details = None
            self._keep_line()
        elif key == "enter" and line.task_id:
            self._window.first = 0
            self._attempt(self._open)
        elif key == "r" and line.dead:
            self._attempt(self._requeue)
        elif key == "p" and self._may_pause:
            self._attempt(self._pause)

    def _attempt(self, act: Callable[[], None]) -> None:
        try:
            act()
        except TesseraError as refusal:
            self._said = f"{refusal.code}: {refusal.detail}"

    def _open(self) -> None:
        task_id = self._line.task_id
        parts: list[object] = [self._store.task(task_id), self._store.handover(task_id)]
        jobs = self._store.jobs(task_id)
        if jobs.jobs:
            parts.append(jobs)
        self._details = Group(*map(show_answer.view, parts))

    def _requeue(self) -> None:
        task_id = self._line.task_id
        done = self._store.requeue_tasks([task_id])
        reasons = "".join(done.passed_over.values())
        warning = next(iter((done.warnings or {}).values()), "")
        self._said = (
            reasons or f"Requeued {task_id}. Undo: tessera tasks undo {done.change_id} {warning}".strip()
        )
        self._look()

    def _pause(self) -> None:
        queue = self._line.queue
        if queue in self._picture.paused:
            self._store.resume_queue(queue)
            self._said = f"{queue} gives tasks away again."
        else:
            self._store.pause_queue(queue)
            self._said = f"{queue} is paused: its running tasks go on, no other starts."
        self._look()

    def _answer(self) -> None:
        import readline  # noqa: F401 - `input` edits lines with it

        question_id = self._line.question_id
        text_layout.write(show_answer.view(self._store.question(question_id)))
        try:
            typed = input("Your answer, text or JSON (nothing: back): ").strip()
        except (KeyboardInterrupt, EOFError):
            click.echo()
            typed = ""
        if not typed:
            return
        try:
            answer = document(typed)
        except (ValueError, RecursionError):
            answer = typed
        self._store.answer(question_id, answer)
        self._is_chosen = False
        self._said = f"Answered: {shortened(typed, _ANSWER_SHOWN)}"

    def _draw(self) -> None:
        window, width = self._window, self._console.width
        window.head = Text(self._picture.head, "bold")
        if self._details is None:
            window.body, window.chosen = body(self._picture, self._line.about, width)
        else:
            window.body, window.chosen = self._details.drawn(), None
        said = visible("\n".join(filter(None, (self._trouble, self._said))))
        window.foot = Text.assemble((f"{said}\n" if said else "", "yellow"), (self._keys(), "bold"))
        self._console.update_screen(window)

    def _keys(self) -> str:
        """The keys that do something now."""
        line = self._line
        pauses = "resume" if line.queue in self._picture.paused else "pause"
        keys = (
            ("Up/Down", "choose" if self._details is None else "scroll"),
            ("Enter", ("details" if line.task_id else "") if self._details is None else "back"),
            ("a", "answer" if line.question_id else ""),
            ("o", "open session" if self._session else ""),
            ("r", "requeue" if line.dead else ""),
            ("p", f"{pauses} {line.queue}" if self._may_pause else ""),
            ("q", "quit"),
        )
        return "   ".join(f"{key} {does}" for key, does in keys if does)
