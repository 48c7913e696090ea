"""Progress output: a live view on a terminal, otherwise at most one line per second."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, Protocol

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from examples.stdlib_swarm.watch import Snapshot
from tessera.models import QueueCounts

STATES: Final = QueueCounts.__struct_fields__
NEWS_ROWS: Final = 8


class View(Protocol):
    """A progress display."""

    def show(self, snapshot: Snapshot) -> None:
        """Display a snapshot."""


@contextmanager
def open_view(console: Console) -> Iterator[View]:
    """Yield a live view if the console is a terminal, otherwise a line-based view."""
    if console.is_terminal:
        with Live(console=console, refresh_per_second=8) as live:
            yield LiveView(live)
    else:
        yield LineView(console)


class LineView:
    """A view for logs and pipes that prints at most one line per second, and only on changes."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._news: list[str] = []
        self._last = ("", -1.0)

    def show(self, snapshot: Snapshot) -> None:
        """Print a line if a second has passed or all tasks have finished."""
        self._news += snapshot.news
        text, at = self._last
        if snapshot.seconds - at < 1 and snapshot.unfinished:
            return
        states = {
            state: sum(getattr(counts, state) for counts in snapshot.queues.values()) for state in STATES
        }
        counted = ", ".join(
            f"{count} {state}" for state, count in states.items() if count and state != "done"
        )
        line = "; ".join(
            [f"{snapshot.done} of {snapshot.expected} done", *([counted] if counted else []), *self._news]
        )
        if line != text:
            self._console.print(
                f"{snapshot.seconds:4.0f} s  {line}", markup=False, highlight=False, soft_wrap=True
            )
        self._last = line, snapshot.seconds
        self._news = []


class LiveView:
    """A terminal view of queues, progress, each worker's task and recent events."""

    def __init__(self, live: Live) -> None:
        self._live = live
        self._news: deque[Text] = deque(maxlen=NEWS_ROWS)

    def show(self, snapshot: Snapshot) -> None:
        """Redraw the display from a snapshot."""
        self._news += (Text.assemble((f"{snapshot.seconds:4.0f} s  ", "dim"), news) for news in snapshot.news)
        self._live.update(
            Group(
                _table(
                    ("queue", *STATES),
                    ((name, *_figures(counts)) for name, counts in snapshot.queues.items()),
                ),
                Text(),
                _progress(snapshot),
                Text(),
                _table(("worker", "task"), snapshot.doing.items()),
                Text(),
                *self._news,
            )
        )


def _figures(counts: QueueCounts) -> Sequence[str]:
    return [str(getattr(counts, state) or "·") for state in STATES]


def _progress(snapshot: Snapshot) -> RenderableType:
    grid = Table.grid(padding=(0, 2))
    bar = ProgressBar(total=snapshot.expected, completed=snapshot.done, width=48)
    grid.add_row(
        bar, f"{snapshot.done} of {snapshot.expected} tasks", Text(f"{snapshot.seconds:.0f} s", "dim")
    )
    return grid


def _table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        table.add_column(column, justify="right" if column in STATES else "left", min_width=9)
    for row in rows:
        table.add_row(*map(Text, row))
    return table
