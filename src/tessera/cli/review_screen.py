"""The review screen of `tessera top`: scroll through a diff, comment on its lines, and decide."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Final

import click
from rich.console import Console, Group
from rich.text import Text

from tessera.changes.git_history.diff_pages import Place, page_of
from tessera.changes.git_history.whole_diffs import WholeDiff
from tessera.changes.reviews import display
from tessera.changes.reviews.verdicts import APPROVE, REJECT, REQUEST_CHANGES, Comment, Decision, Verdict
from tessera.cli import review_rows
from tessera.cli.common import render
from tessera.cli.monitoring.terminal_keys import Keys
from tessera.cli.monitoring.top_screen import Window
from tessera.cli.pending_reviews import Pending
from tessera.cli.review_rows import Row
from tessera.core.errors import TesseraError
from tessera.core.text.safe_text import visible
from tessera.library import Tessera

KEY_SECONDS: Final = 0.25  # the longest time until a resize is noticed
_DECISIONS: Final[dict[str, Decision]] = {"a": APPROVE, "r": REQUEST_CHANGES, "x": REJECT}
_ASK_FOR_COMMENT: Final = "Comment on the whole change: "
_CURSOR: Final = "> "


class ReviewScreen:
    """The interactive screen for one review. It keeps the user's line comments until they are sent."""

    def __init__(self, store: Tessera, pending: Pending, console: Console) -> None:
        self.pending = pending
        self._store = store
        self._console = console
        self._window = Window()
        self._drafts: dict[tuple[str, int], Comment] = {}
        # Screen lines with their rows. A long row is wrapped, so that nothing is hidden.
        self._lines: list[tuple[Text, Row]] = []
        self._cursor = self._first = 0
        self._message = ""
        self._page = page_of(pending.revision or pending.whole, Place())

    def run(self) -> str:
        """Show the review until the user leaves it. Return a message about the verdict, if there is one."""
        while True:
            try:
                if not (key := self._watch()):
                    return ""
                with suppress(KeyboardInterrupt, EOFError):  # return to the diff
                    if key == "c":
                        self._comment()
                    elif message := self._decide(_DECISIONS[key]):
                        return message
            except TesseraError as error:
                self._message = f"{error.code}: {error.detail}"

    def _watch(self) -> str:
        """Show the diff and handle scrolling until the user presses a comment or verdict key.

        Return that key, so that the caller can prompt for text. Return "" if the user closes the review.
        """
        with self._console.screen(), Keys(sys.stdin.fileno()) as keys:
            size = None
            is_drawn = False
            while True:
                if size != self._console.size:
                    size = self._console.size
                    is_drawn = False
                    self._lay_out()
                if not is_drawn and not keys.has_more:
                    self._draw()
                    is_drawn = True
                key = keys.press(KEY_SECONDS)
                if key in ("q", "back"):
                    return ""
                if key:
                    self._message = ""
                    is_drawn = False
                if key == "w" and self.pending.revision:
                    self._open(self.pending.revision if self._shows_whole else self.pending.whole, Place())
                if key == "enter" and self._row.leads_to:
                    self._open(self._page.whole, self._row.leads_to)
                if key in _DECISIONS or (key == "c" and self._row.line):
                    return key
                self._move(key)

    @property
    def _row(self) -> Row:
        return self._lines[self._cursor][1]

    @property
    def _shows_whole(self) -> bool:
        return self._page.whole is self.pending.whole

    def _open(self, whole: WholeDiff, place: Place) -> None:
        """Load another part of a diff, and move the cursor to its beginning."""
        self._page = page_of(whole, place)
        self._lay_out()
        path = None if place.file is None else whole.diff.files[place.file].path
        starts = (index for index, (_, row) in enumerate(self._lines) if row.starts_file and row.file == path)
        self._cursor = self._first = next(starts, 0)

    def _lay_out(self) -> None:
        width = max(1, self._console.width - len(_CURSOR))
        review = self.pending.review
        drafts = list(self._drafts.values())
        self._lines = []
        for row in (
            *review_rows.introduction(review, self.pending.whole, self._page.whole),
            *review_rows.of_page(
                review, self._page, drafts, is_revision=not self._shows_whole, has_links=True
            ),
            *review_rows.gap(self.pending.whole),
        ):
            text = Text.assemble(*row.parts)
            pieces = [text] if text.cell_len <= width else [*text.wrap(self._console, width, overflow="fold")]
            self._lines.append((pieces[0], row))
            self._lines += [(piece, row._replace(starts_file=False)) for piece in pieces[1:]]
        self._move("")  # only keeps the cursor within the new lines

    def _move(self, key: str) -> None:
        cursor = self._cursor
        room = self._window.room
        steps = {
            "up": -1,
            "down": 1,
            "page up": -room,
            "page down": room,
            "g": -cursor,
            "G": len(self._lines),
        }
        if key in ("n", "p"):
            ahead = range(cursor + 1, len(self._lines)) if key == "n" else range(cursor - 1, -1, -1)
            cursor = self._first = next(
                (index for index in ahead if self._lines[index][1].starts_file), cursor
            )
        self._cursor = max(0, min(cursor + steps.get(key, 0), len(self._lines) - 1))

    def _draw(self) -> None:
        window = self._window
        review = self.pending.review
        console = self._console
        position = f"{self._cursor + 1}/{len(self._lines)}"
        head = (
            f"Review of {review.short_commit}  {position}  {display.one_line(self._row.file or review.title)}"
        )
        window.head = Text(head, "bold", no_wrap=True, overflow="ellipsis")
        comment = "c comment  " if self._row.line else ""
        other = f"w {'changes' if self._shows_whole else 'whole diff'}  " if self.pending.revision else ""
        enter = "Enter show  " if self._row.leads_to else ""
        approve = "" if self.pending.whole.gap else "a approve  "
        keys = f"Up/Down  n/p file  {enter}{comment}{approve}r request changes  x reject  {other}q back"
        message = f"{visible(self._message)}\n" if self._message else ""
        window.foot = Text.assemble((message, "yellow"), (keys, "bold"))
        room = max(1, console.height - 1 - len(window.foot.wrap(console, console.width)))
        # Scroll as little as possible to keep the cursor visible and the screen filled.
        self._first = max(min(self._first, self._cursor, len(self._lines) - room), self._cursor - room + 1, 0)
        shown = enumerate(self._lines[self._first : self._first + room], self._first)
        window.body = Group(
            *(
                Text.assemble((_CURSOR, "bold") if index == self._cursor else "  ", text)
                for index, (text, _) in shown
            )
        )
        console.update_screen(window)

    def _comment(self) -> None:
        row = self._row
        assert row.line is not None
        click.echo(Text.assemble(*row.parts).plain)
        place = Comment(row.file, row.line, "").place
        if text := _input(f"Comment on {place} (leave empty for none): "):
            self._drafts[row.file, row.line] = Comment(row.file, row.line, text)
        else:
            self._drafts.pop((row.file, row.line), None)

    def _decide(self, decision: Decision) -> str:
        review = self.pending.review
        drafts = tuple(self._drafts.values())
        if decision == APPROVE:
            self.pending.whole.require_no_gap(self.pending.task_id)
        click.echo(f"{display.one_line(review.title)}, commit {review.short_commit}. Ctrl-C goes back.")
        comment = "" if decision == APPROVE else _input(_ASK_FOR_COMMENT)
        if decision != REQUEST_CHANGES:
            action = "Approve" if decision == APPROVE else "Reject, which ends the task"
            unsent = " Your line comments are kept, but the agent will not see them." if drafts else ""
            choices = "y/N, or c to add a comment" if decision == APPROVE else "y/N"
            while (reply := _input(f"{action}?{unsent} [{choices}] ").lower()) == "c":
                comment = _input(_ASK_FOR_COMMENT)
            if reply not in ("y", "yes"):
                return ""
        return (
            render.view(self.pending.decide(self._store, Verdict(decision, comment, drafts))).plain().strip()
        )


def _input(prompt: str) -> str:
    import readline  # noqa: F401 - `input` edits lines with it

    return input(prompt).strip()
