"""How `tessera top` fills a terminal: a head, as many lines as fit, and the keys."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING, Final

from rich.console import Group
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from tessera.cli.common.text_layout import STYLES
from tessera.core.safe_text import shortened

if TYPE_CHECKING:
    from rich.console import Console, ConsoleOptions, RenderableType, RenderResult

    from tessera.cli.monitoring.dashboard import Dashboard, Section

_ABOVE: Final = 3  # lines of a part before its first one: an empty one, the title, the columns
_COLUMN: Final = 10  # characters of a terminal's width for each column, or the last ones are left out
_CELL: Final = 24  # characters of a cell at most, but for the one that takes what is left
_COLOURS: Final = {**STYLES, "asks": "yellow", "stalled": "yellow"}


class Window:
    """The part of a long text that a terminal has room for."""

    def __init__(self) -> None:
        self.first = 0  # the line at its top
        self.room = 1  # how many lines fit
        self.head = self.foot = Text()
        self.body: RenderableType = ""
        self.chosen: int | None = None  # a line that must be seen

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        free = options.update(height=None)
        head, body, foot = (console.render_lines(part, free) for part in (self.head, self.body, self.foot))
        height = options.height or console.height
        self.room = max(height - len(head) - len(foot), 1)
        if self.chosen is not None:
            self.first = max(min(self.first, self.chosen - _ABOVE), self.chosen - self.room + 1)
        self.first = max(min(self.first, len(body) - self.room), 0)
        seen = body[self.first : self.first + self.room]
        empty = [Segment(" " * options.max_width)]
        lines = [*head, *seen, *[empty] * (self.room - len(seen)), *foot]
        for number, line in enumerate(lines[:height]):
            if number:
                yield Segment.line()
            yield from line


def body(dashboard: Dashboard, selected_id: str, width: int) -> tuple[RenderableType, int | None]:
    """The dashboard's parts, with the line selected_id this one marked, and where that line is."""
    heights = [_ABOVE + len(part.rows) for part in dashboard.sections]
    chosen = None
    for part, start in zip(dashboard.sections, accumulate(heights, initial=0), strict=False):
        for number, line in enumerate(part.rows):
            if line.id == selected_id:
                chosen = start + _ABOVE + number
    return Group(*(_section(part, selected_id, width) for part in dashboard.sections)), chosen


def _section(part: Section, selected_id: str, width: int) -> RenderableType:
    title = Text(f"\n{part.title}", "bold")
    if not part.rows:
        return Group(title, Text(f"  {part.empty}", no_wrap=True, overflow="ellipsis"))
    table = Table(box=None, pad_edge=False, expand="what" in part.columns, header_style="dim")
    first, *others = part.columns[: max(width // _COLUMN, 2)]
    for name in (f"  {first}", *others):
        ratio, most = (1, None) if name == "what" else (None, min(_CELL, width // 4))
        table.add_column(name, no_wrap=True, overflow="ellipsis", ratio=ratio, max_width=most)
    for line in part.rows:
        mark, style = ("> ", "reverse") if line.id == selected_id else ("  ", "")
        label, *cells = (
            Text(shortened(cell, width), _COLOURS.get(cell, "")) for cell in line.cells[: len(others) + 1]
        )
        table.add_row(Text(mark) + label, *cells, style=style)
    return Group(title, table)
