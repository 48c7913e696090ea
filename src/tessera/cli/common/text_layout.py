"""What the views are made of: a text, a table, facts under a title, a document as text.

Everything from a task goes through `visible`: a brief cannot drive somebody's terminal. Colour never says
what a word does not. On a terminal rich draws them. Into a pipe goes plain text, for which rich is not
loaded: it takes as long as the rest of a command, and agents read pipes.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

from tessera.core.safe_text import shortened, visible

if TYPE_CHECKING:
    from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
    from rich.panel import Panel
    from rich.text import Text as RichText

STYLES: Final = {
    "ready": "cyan", "leased": "yellow", "waiting": "magenta", "done": "green", "dead": "bold red",
    "cancelled": "dim", "paused": "yellow", "revoked": "red",
}  # fmt: skip
NATURAL_WIDTH: Final = 10_000
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))
LONG_TEXT: Final = 60  # characters of a document in a table's cell
_FOR_TERMINALS: Final = (
    "FORCE_COLOR",
    "TTY_COMPATIBLE",
)  # variables that make rich take a pipe for a terminal


class Shown(Protocol):
    """Something that can be written."""

    def plain(self) -> str:
        """Its lines as a pipe gets them, each with its end."""

    def drawn(self) -> RenderableType:
        """The same for rich."""


class Text:
    """A text; each part may have a style."""

    def __init__(self, text: str = "", style: str = "") -> None:
        self._parts: tuple[tuple[str, str], ...] = ((text, style),)

    @classmethod
    def assemble(cls, *parts: tuple[str, str]) -> Text:
        """A text of parts, each with its style."""
        text = cls()
        text._parts = parts
        return text

    def plain(self) -> str:
        return "".join(part for part, _ in self._parts) + "\n"

    def drawn(self) -> RichText:
        from rich.text import Text as RichText

        return RichText.assemble(*self._parts)


class Group:
    """Several things, one below the other."""

    def __init__(self, *parts: Shown) -> None:
        self._parts = parts

    def plain(self) -> str:
        return "".join(part.plain() for part in self._parts)

    def drawn(self) -> RenderableType:
        from rich.console import Group as RichGroup

        return RichGroup(*(part.drawn() for part in self._parts))


class Table:
    """Columns without lines. None is an empty cell, and a word such as `done` has its colour."""

    def __init__(self, columns: Sequence[str], rows: Iterable[Iterable[object]]) -> None:
        self._columns = columns
        self.rows = [["" if cell is None else visible(str(cell)) for cell in row] for row in rows]

    def plain(self) -> str:
        rows = [[cell.split("\n") for cell in row] for row in ([*self._columns], *self.rows)]
        widths = [max(_width(line) for row in rows for line in row[place]) for place in range(len(rows[0]))]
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


class Facts:
    """Named facts under a title, those without a value left out: on a terminal in a frame that fits it, in a
    pipe as lines.
    """

    def __init__(self, title: str, facts: dict[str, str | None], state: str) -> None:
        self._title = Text(visible(title), STYLES.get(state, ""))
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


def write(content: Shown) -> None:
    """Put it on standard output. Facts fit a terminal. A table keeps its natural width, there and in a pipe:
    an id stays in one piece, to be copied.
    """
    if not sys.stdout.isatty() and not any(name in os.environ for name in _FOR_TERMINALS):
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
    """Whether rich would write this very text: it wraps what is far too long, and leaves out what drives a
    terminal.
    """
    lines = text.split("\n")
    return (
        "".join(lines).isprintable() and max(map(len, lines)) <= NATURAL_WIDTH // 2
    )  # a character takes up to 2


def table(columns: str, rows: Iterable[Iterable[object]], none: str) -> Shown:
    """Build a table from comma-separated column names, or return the text `none` if there are no rows.

    A column whose name ends in `?` is omitted if all its cells are empty.
    """
    names, cells = columns.split(", "), [tuple(row) for row in rows]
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
    """A document over several lines."""
    return msgspec.json.format(msgspec.json.encode(document), indent=2).decode()


def short(document: Any) -> str:
    """A document on one line, cut where it is long."""
    return shortened(msgspec.json.encode(document).decode(), LONG_TEXT)


def short_or_none(document: Any) -> str | None:
    """The same, and nothing for null."""
    return None if document is None else short(document)


def moment(time: str) -> str:
    """A time to the second, still in UTC."""
    return f"{time[:19]}Z".replace("T", " ")


def duration(seconds: float) -> str:
    """Format a duration in its largest unit, rounded down: `45 s`, `37 min`, `2 h`, `3 d`."""
    size, unit = next((pair for pair in _UNITS if seconds >= pair[0]), _UNITS[-1])
    return f"{seconds // size:.0f} {unit}"


def counted(**counts: int) -> str:
    """How many there are of each: "1 attempt, 0 failures"."""
    return ", ".join(f"{count} {word}{'' if count == 1 else 's'}" for word, count in counts.items())
