"""Building blocks for output: text, tables, labelled fields and formatted values.

All task data is escaped with `visible`, so that a task's input cannot inject terminal escape sequences. No
information is conveyed by colour alone.

Output to a terminal is drawn with the `rich` library. Output to a pipe, which is what agents read, is plain
text and does not import `rich`. That import takes as long as the rest of a command.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

import msgspec

from tessera.core.states import state_word
from tessera.core.text.safe_text import shortened, visible

if TYPE_CHECKING:
    from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
    from rich.panel import Panel
    from rich.text import Text as RichText

STYLES: Final = {
    "queued": "cyan", "running": "yellow", "waiting": "magenta", "done": "green", "failed": "bold red",
    "cancelled": "dim", "paused": "yellow", "revoked": "red",
}  # fmt: skip
NATURAL_WIDTH: Final = 10_000
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))
LONG_TEXT: Final = 60  # characters of a document shown in a table cell
# Variables that make rich treat a pipe as a terminal.
_FORCE_TERMINAL: Final = ("FORCE_COLOR", "TTY_COMPATIBLE")


class Renderable(Protocol):
    """Content that can be rendered as plain text or with the `rich` library."""

    def plain(self) -> str:
        """Return the content as plain text that ends in a newline."""

    def drawn(self) -> RenderableType:
        """Return the content as an object that the `rich` library can print."""


View = TypeVar("View", bound=Callable[[Any], Renderable])
VIEWS: Final[dict[type, Callable[[Any], Renderable]]] = {}


def view(render: View) -> View:
    """Register a function as the view (the renderer) for one result type.

    The type is taken from the annotation of the function's parameter.
    """
    annotation = next(iter(render.__annotations__.values()))
    VIEWS[attrgetter(annotation)(sys.modules[render.__module__])] = render
    return render


class Text:
    """Text with optional styles."""

    def __init__(self, text: str = "", style: str = "") -> None:
        self._parts: tuple[tuple[str, str], ...] = ((text, style),)

    @classmethod
    def assemble(cls, *parts: tuple[str, str]) -> Text:
        """Build a text from `(text, style)` pairs."""
        text = cls()
        text._parts = parts
        return text

    def plain(self) -> str:
        return "".join(part for part, _ in self._parts) + "\n"

    def drawn(self) -> RichText:
        from rich.text import Text as RichText

        return RichText.assemble(*self._parts)


class Group:
    """Several pieces of content, stacked vertically."""

    def __init__(self, *parts: Renderable) -> None:
        self._parts = parts

    def plain(self) -> str:
        return "".join(part.plain() for part in self._parts)

    def drawn(self) -> RenderableType:
        from rich.console import Group as RichGroup

        return RichGroup(*(part.drawn() for part in self._parts))


class Table:
    """A borderless table. None is an empty cell, and states such as `done` are coloured."""

    def __init__(self, columns: Sequence[str], rows: Iterable[Iterable[object]]) -> None:
        self._columns = columns
        self.rows = [["" if cell is None else visible(str(cell)) for cell in row] for row in rows]

    def plain(self) -> str:
        rows = [[cell.split("\n") for cell in row] for row in ([*self._columns], *self.rows)]
        widths = [max(_width(line) for row in rows for line in row[column]) for column in range(len(rows[0]))]
        return "".join(
            "  ".join(
                _padded(cell[line] if line < len(cell) else "", width)
                for cell, width in zip(row, widths, strict=True)
            )
            + "\n"
            for row in rows
            for line in range(max(map(len, row)))
        )

    def drawn(self) -> RenderableType:
        from rich.table import Table as RichTable
        from rich.text import Text as RichText

        table = RichTable(*self._columns, box=None, pad_edge=False, header_style="bold")
        for row in self.rows:
            table.add_row(*(RichText(cell, STYLES.get(cell, ""), overflow="fold") for cell in row))
        return table


def fitted_table(columns: Sequence[str], rows: Sequence[Sequence[str]], width: int) -> Renderable:
    """Return a table whose widest columns are shortened until it fits in `width`.

    The last column holds ids, which must stay whole. If space is short, each gets a line of its own.
    """
    widths = [max(map(_width, column)) + 2 for column in zip(columns, *rows, strict=True)]
    if sum(widths) <= width:
        return Table(columns, rows)
    from rich.cells import set_cell_size

    while sum(widths[:-1]) > width:
        widths[widths.index(max(widths[:-1]))] -= 1
    lines = []
    for number, (*cells, task_id) in enumerate((columns, *rows)):
        cut = (
            _padded(cell, room) if _width(cell) <= room - 2 else f"{set_cell_size(cell, room - 3)}…  "
            for cell, room in zip(map(visible, cells), widths, strict=False)
        )
        lines.append(Text("".join(cut).rstrip(), "" if number else "bold"))
        lines += [Text(f"  {task_id}", "dim")] if number and task_id else []
    return Group(*lines)


class Facts:
    """A title followed by labelled fields. Empty fields are omitted.

    The fields are drawn as a panel in a terminal, and as plain lines in a pipe.
    """

    def __init__(self, title: str, facts: dict[str, str | None], state: str) -> None:
        self._title = Text(visible(title), STYLES.get(state_word(state), ""))
        self._facts = {name: visible(fact) for name, fact in facts.items() if fact}

    def plain(self) -> str:
        return self._title.plain() + "".join(f"{lines}\n" for lines in self._lines())

    def drawn(self) -> RenderableType:
        return self

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        from rich.constrain import Constrain
        from rich.text import Text as RichText

        if console.is_terminal:
            yield Constrain(self._framed(), type(console)().width)
            return
        yield self._title.drawn()
        for lines in self._lines():
            yield RichText(lines, no_wrap=True, overflow="ignore")

    def _lines(self) -> Iterable[str]:
        indent = max(map(len, self._facts), default=0) + 2
        for name, fact in self._facts.items():
            first, *others = fact.split("\n")
            yield "\n".join([f"{name:{indent}}{first}", *(" " * indent + line for line in others)])

    def _framed(self) -> Panel:
        from rich.panel import Panel
        from rich.table import Table as RichTable
        from rich.text import Text as RichText

        grid = RichTable.grid(padding=(0, 2))
        for name, fact in self._facts.items():
            grid.add_row(RichText(name, "bold"), RichText(fact, overflow="fold"))
        return Panel(grid, title=self._title.drawn(), title_align="left", expand=False)


def write(content: Renderable) -> None:
    """Write content to standard output.

    Panels are fitted to the terminal. Tables keep their natural width, so that ids are never wrapped and can
    be copied.
    """
    if not sys.stdout.isatty() and not any(name in os.environ for name in _FORCE_TERMINAL):
        text = content.plain()
        if is_simple(text):
            sys.stdout.write(text)
            sys.stdout.flush()
            return
    from rich.console import Console

    console = Console(highlight=False, emoji=False, markup=False)
    console.width = NATURAL_WIDTH
    put = console.print
    put(content.drawn(), crop=False)


def is_simple(text: str) -> bool:
    """Return True if `text` can be written directly, without the `rich` library.

    Text with control characters or very long lines needs `rich`.
    """
    lines = text.split("\n")
    longest = NATURAL_WIDTH // 2  # a character is up to two cells wide
    return "".join(lines).isprintable() and max(map(len, lines)) <= longest


def table(columns: str, rows: Iterable[Iterable[object]], none: str) -> Renderable:
    """Build a table from `rows` and the comma-separated column names in `columns`.

    If there are no rows, return the message in the `none` argument instead. A column whose name ends in `?`
    is omitted if all its cells are empty.
    """
    names = columns.split(", ")
    cells = [tuple(row) for row in rows]
    if not cells:
        return Text(none)
    kept = [i for i, name in enumerate(names) if not name.endswith("?") or any(row[i] for row in cells)]
    return Table([names[i].removesuffix("?") for i in kept], ([row[i] for i in kept] for row in cells))


def _width(line: str) -> int:
    if line.isascii():
        return len(line)
    from rich.cells import cell_len

    return cell_len(line)


def _padded(line: str, width: int) -> str:
    return line + " " * (width - _width(line))


def pretty(document: Any) -> str:
    """Format a document as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(document), indent=2).decode()


def short(document: Any) -> str:
    """Format a document as one line of JSON, truncated if it is long."""
    return shortened(msgspec.json.encode(document).decode(), LONG_TEXT)


def short_or_none(document: Any) -> str | None:
    """Format a document as one truncated line of JSON. Return None if `document` is None."""
    return None if document is None else short(document)


def moment(time: str) -> str:
    """Format an RFC 3339 time in UTC with whole seconds."""
    return f"{time[:19]}Z".replace("T", " ")


def duration(seconds: float) -> str:
    """Format a duration in its largest unit, rounded down: `45 s`, `37 min`, `2 h`, `3 d`."""
    size, unit = next((pair for pair in _UNITS if seconds >= pair[0]), _UNITS[-1])
    return f"{seconds // size:.0f} {unit}"


def counted(**counts: int) -> str:
    """Format counts with plural nouns, as in "1 attempt, 0 failures"."""
    return ", ".join(f"{count} {word}{'' if count == 1 else 's'}" for word, count in counts.items())
