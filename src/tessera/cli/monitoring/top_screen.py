"""The screen layout of `tessera top`: a header, a scrolling body and a footer."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING, Final

from rich.console import Group
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from tessera.cli.common.text_layout import STYLES
from tessera.core.text.safe_text import shortened

if TYPE_CHECKING:
    from rich.console import Console, ConsoleOptions, RenderableType, RenderResult

    from tessera.cli.monitoring.dashboard import Dashboard
    from tessera.cli.monitoring.rows import Section

_HEADING_LINES: Final = 3  # lines above a section's first row: a blank line, the title and the column names
_COLUMN_WIDTH: Final = 10  # terminal width needed per column; columns that do not fit are dropped
_CELL_WIDTH_MAX: Final = 24  # maximum cell width, except in the column that fills the remaining space
_DETAILS: Final = ("queues", "directory", "details")  # columns that only a wide terminal shows
_DETAILS_WIDTH_MIN: Final = 120
_COLOURS: Final = {**STYLES, "asks": "yellow", "review": "yellow", "blocked": "yellow", "stalled": "yellow"}


class Window:
    """A scrolling viewport between a header and a footer."""

    def __init__(self) -> None:
        self.first = 0  # the first visible line
        self.room = 1  # the number of visible lines
        self.head = self.foot = Text()
        self.body: RenderableType = ""
        self.chosen: int | None = None  # a line to keep in view

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        free = options.update(height=None)
        head, body, foot = (console.render_lines(part, free) for part in (self.head, self.body, self.foot))
        height = options.height or console.height
        self.room = max(height - len(head) - len(foot), 1)
        if self.chosen is not None:
            self.first = max(min(self.first, self.chosen - _HEADING_LINES), self.chosen - self.room + 1)
        self.first = max(min(self.first, len(body) - self.room), 0)
        seen = body[self.first : self.first + self.room]
        empty = [Segment(" " * options.max_width)]
        lines = [*head, *seen, *[empty] * (self.room - len(seen)), *foot]
        for number, line in enumerate(lines[:height]):
            if number:
                yield Segment.line()
            yield from line


def body(dashboard: Dashboard, selected_id: str, width: int) -> tuple[RenderableType, int | None]:
    """Render the dashboard's sections, highlighting the selected row.

    Return the rendered content and the line number of the selected row, or None as the line number if the row
    is absent.
    """
    heights = [_HEADING_LINES + len(section.rows) for section in dashboard.sections]
    chosen = None
    for section, start in zip(dashboard.sections, accumulate(heights, initial=0), strict=False):
        for number, row in enumerate(section.rows):
            if row.id == selected_id:
                chosen = start + _HEADING_LINES + number
    return Group(*(_section(section, selected_id, width) for section in dashboard.sections)), chosen


def _section(section: Section, selected_id: str, width: int) -> RenderableType:
    title = Text(f"\n{section.title}", "bold")
    if not section.rows:
        return Group(title, Text(f"  {section.empty}", no_wrap=True, overflow="ellipsis"))
    table = Table(box=None, pad_edge=False, expand="what" in section.columns, header_style="dim")
    wanted = [name for name in section.columns if name not in _DETAILS or width >= _DETAILS_WIDTH_MIN]
    first, *others = shown = wanted[: max(width // _COLUMN_WIDTH, 2)]
    for name in (f"  {first}", *others):
        ratio, max_width = (1, None) if name == "what" else (None, min(_CELL_WIDTH_MAX, width // 4))
        if name.strip() == "name":  # agents' names differ only at the end
            max_width = width // 2
        table.add_column(name, no_wrap=True, overflow="ellipsis", ratio=ratio, max_width=max_width)
    for row in section.rows:
        mark, style = ("> ", "reverse") if row.id == selected_id else ("  ", "")
        texts = [cell for name, cell in zip(section.columns, row.cells, strict=True) if name in shown]
        label, *cells = (Text(shortened(cell, width), _COLOURS.get(cell, "")) for cell in texts)
        table.add_row(Text(mark) + label, *cells, style=style)
    return Group(title, table)
