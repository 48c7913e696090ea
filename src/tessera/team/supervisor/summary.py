"""Lay out the report of a run for a terminal. What needs the user comes last, next to the prompt."""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TextIO

from tessera.changes.git_history.landed import COMMIT_CHARS
from tessera.changes.state import Status, tally
from tessera.core.grouping import group_by
from tessera.core.text.money import amount_text, total_text
from tessera.core.text.safe_text import shortened, visible
from tessera.team.supervisor.advice import LINES_MAX, Advice, abridged
from tessera.team.supervisor.plan_record import PlanEdit
from tessera.team.supervisor.report import Report, Row, Totals

LANDED_ROWS_MAX: Final = 30
MISSING_ROWS_MAX: Final = 3  # one rewrite of the branch can affect hundreds of tasks
EXCERPTS_MAX: Final = 3  # of one task
EXCERPT_LINES_MAX: Final = 8
DETAIL_LINES_MAX: Final = 12
_WIDTH_MIN: Final = 40
_PIPE_WIDTH: Final = 1_000
_INDENT: Final = " " * 4
_DIFF_STYLES: Final = {"+": "green", "-": "red"}


class Line(NamedTuple):
    """A printable line, and its style in a terminal: "bold", "dim", a colour, or none."""

    text: str = ""
    style: str = ""


def width_of(stream: TextIO) -> int:
    """Return the width at which to wrap. Lines in a pipe or a log stay whole, so they can be searched."""
    return max(shutil.get_terminal_size().columns, _WIDTH_MIN) if stream.isatty() else _PIPE_WIDTH


def lines(report: Report, advice: Advice, width: int = _PIPE_WIDTH) -> Iterator[Line]:
    """Yield the sections of a report that have tasks, and then a line of totals for each queue."""
    rows = report.tasks
    target = report.target
    layout = _Layout(advice, width)
    landed = [row for row in rows if row.status is Status.LANDED]
    plain = [row for row in landed if not row.worth_reading]
    for branch, branch_rows in group_by(plain, lambda row: target and (row.branch or target)).items():
        yield from layout.landed(
            f"Landed in {branch}" if branch else "Landed, but not checked against git", branch_rows
        )
    yield from layout.landed("Landed, worth reading", [row for row in landed if row.worth_reading])
    yield from layout.landed(
        "Finished without changes", [row for row in rows if row.status is Status.UNCHANGED]
    )
    missing = [row for row in rows if row.status is Status.MISSING]
    for branch, branch_rows in group_by(missing, lambda row: row.branch or target).items():
        yield from layout.held_up(f"Not in {branch}", branch_rows, MISSING_ROWS_MAX)
    unknown = [row for row in rows if row.status is Status.UNKNOWN]
    yield from layout.held_up("Outcome unknown", unknown, MISSING_ROWS_MAX)
    shown = (Status.MISSING, Status.UNKNOWN)
    others = [row for row in rows if row.detail and not row.needs_you and row.status not in shown]
    stopped = {Status.FAILED: "Failed", Status.REJECTED: "Rejected", Status.CANCELLED: "Cancelled"}
    yield from layout.held_up("In pull requests", [row for row in others if row.status not in stopped])
    for status, heading in stopped.items():
        yield from layout.held_up(heading, [row for row in others if row.status is status])
    yield from layout.held_up("Waiting for you", [row for row in rows if row.needs_you])
    yield from layout.plan_edits(report.plan_edits)
    yield Line()
    for queue, totals in report.totals.items():
        yield from map(Line, textwrap.wrap(f"{queue}: {_totals(totals)}", width, subsequent_indent="  "))


def cost_of(row: Row) -> str:
    """Return a task's cost, or "" if none is known."""
    return total_text(f"${amount_text(row.cost_usd)}", row.unpriced, short=True) if row.cost_usd else ""


def _totals(totals: Totals) -> str:
    dollars = total_text(f"${amount_text(totals.cost_usd)}", totals.unpriced)
    spent = f"; {dollars}, {totals.tokens:,} tokens" if totals.has_costs else ""
    return tally(totals.tasks) + spent


class _Layout:
    """Fits sections to a width. Commands are never broken, so that they can be pasted."""

    def __init__(self, advice: Advice, width: int) -> None:
        self._advice = advice
        self._width = width

    def landed(self, heading: str, rows: Sequence[Row]) -> Iterator[Line]:
        yield from self._heading(heading, rows)
        shown = rows[-LANDED_ROWS_MAX:]
        cost_width = max((len(cost_of(row)) for row in shown), default=0)
        for row in shown:
            cells = ((row.commit or "")[:COMMIT_CHARS], cost_of(row).rjust(cost_width))
            start = "".join(f"  {cell}" for cell in cells if cell) + "  "
            yield Line(visible(start) + shortened(row.title, self._width - len(start)))
            for fact in filter(None, (row.evidence, *row.remarks)):
                yield from self._wrapped(visible(fact))
            if row.worth_reading:
                yield from self._excerpts(row)
        yield from self._more(len(rows) - len(shown))

    def held_up(self, heading: str, rows: Sequence[Row], limit: int = LINES_MAX) -> Iterator[Line]:
        """Yield a section in which tasks with the same cause and the same commands share an entry."""
        yield from self._heading(heading, rows)
        by_cause: dict[tuple[str, ...], list[Row]] = {}
        for row in rows:
            by_cause.setdefault((row.detail, *row.commands.values()), []).append(row)
        groups = list(by_cause.values())
        for row, *others in groups[:limit]:
            cost = f" ({cost_of(row)})" if row.cost_usd else ""
            end = f" and {len(others):,} more" if others else cost
            yield Line(f"  {shortened(row.title, self._width - len(end) - 2)}{end}")
            paragraphs = row.detail.splitlines()
            for paragraph in paragraphs if len(paragraphs) <= DETAIL_LINES_MAX else [row.detail]:
                yield from self._wrapped(abridged(paragraph))
            for purpose, command in row.commands.items():
                yield from self._command(purpose, command)
        yield from self._more(sum(map(len, groups[limit:])))

    def plan_edits(self, edits: Sequence[PlanEdit]) -> Iterator[Line]:
        yield from self._heading("Not applied", edits)
        for edit in edits:
            yield Line(visible(f"  {edit.summary}"))
            yield from self._command("To apply the edit", edit.command)

    def _excerpts(self, row: Row) -> Iterator[Line]:
        for excerpt in row.worth_reading[:EXCERPTS_MAX]:
            yield from self._wrapped(visible(": ".join(filter(None, (excerpt.reason, excerpt.place)))))
            changed = excerpt.lines.expandtabs(4).splitlines()
            if len(changed) > EXCERPT_LINES_MAX:
                changed[EXCERPT_LINES_MAX:] = ["…"]
            for line in changed:
                yield Line(f"{_INDENT}  {visible(line)}", _DIFF_STYLES.get(line[:1], ""))
        purpose = "To read the other places" if row.worth_reading[EXCERPTS_MAX:] else "To read it all"
        yield from self._command(purpose, f"git show --first-parent {(row.commit or '')[:COMMIT_CHARS]}")

    def _heading(self, heading: str, rows: Sequence[object]) -> Iterator[Line]:
        if rows:
            yield Line()
            yield Line(visible(f"{heading} ({len(rows):,})"), "bold")

    def _wrapped(self, text: str) -> Iterator[Line]:
        width = self._width - len(_INDENT)
        for line in textwrap.wrap(text, width, break_long_words=False, break_on_hyphens=False):
            yield Line(_INDENT + line)

    def _command(self, purpose: str, command: str) -> Iterator[Line]:
        whole = f"{_INDENT}{purpose}: {command}"
        parts = [whole] if len(whole) <= self._width else [f"{_INDENT}{purpose}:", f"{_INDENT}  {command}"]
        return (Line(visible(part), "dim") for part in parts)

    def _more(self, count: int) -> Iterator[Line]:
        if count:
            yield Line(f"  and {count:,} more: {self._advice.command('tasks', 'list')}", "dim")
