"""Building blocks for output: text, tables, labelled fields and formatted values.

All text is escaped, so that a task cannot inject terminal escape sequences. No information is conveyed by
colour alone.

Output to a terminal is fitted to its width, and drawn with the `rich` library. A pipe or a file gets whole
tables as plain text, without importing `rich`. That import takes as long as the rest of a command.

A mark at the end of a column's name says what may be lost if the table is too wide:

- `title*` is prose, which may be shortened.
- `priority-` is a detail, which may be left out.

Unmarked columns, such as ids, always stay whole. A column that does not fit, and may not be left out,
continues on an indented line below each row.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import zip_longest
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

import click
import msgspec

from tessera.core.states import state_word
from tessera.core.text.safe_text import escape_controls, shortened, visible

if TYPE_CHECKING:
    from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
    from rich.panel import Panel
    from rich.text import Text as RichText

STYLES: Final = {
    "queued": "cyan", "running": "yellow", "waiting": "magenta", "done": "green", "failed": "bold red",
    "cancelled": "dim", "paused": "yellow", "revoked": "red",
}  # fmt: skip
NATURAL_WIDTH: Final = 10_000  # so wide that no line is wrapped
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))
LONG_TEXT: Final = 60  # characters of a document shown in a summary
WIDTH_MIN: Final = 40
CUT_NOTE: Final = "Shortened to fit. With --json or in a pipe (`| cat`), nothing is cut."
# Variables that make rich treat a pipe as a terminal.
_FORCE_TERMINAL: Final = ("FORCE_COLOR", "TTY_COMPATIBLE")
GAP: Final = "  "
INDENT: Final = "  "
PROSE_WIDTH_MIN: Final = 20
PROSE_WIDTH_PREFERRED: Final = 50  # details get only the room that is left after this
PADDING_MAX: Final = 200  # so that one huge cell does not widen every row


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
        return "".join(escape_controls(part) for part, _ in self._parts) + "\n"

    def drawn(self) -> RichText:
        from rich.text import Text as RichText

        parts = ((escape_controls(part), style) for part, style in self._parts)
        return RichText.assemble(*parts, no_wrap=True, overflow="ignore")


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
    """A borderless table that fits the terminal. None is an empty cell, and states are coloured.

    Column names can have the marks `*` and `-`, which the module's docstring describes.
    """

    def __init__(self, columns: Sequence[str], rows: Iterable[Iterable[object]]) -> None:
        self._columns = columns
        self._rows = [["" if cell is None else visible(str(cell)) for cell in row] for row in rows]

    def plain(self) -> str:
        return self._fitted().plain()

    def drawn(self) -> RenderableType:
        return self._fitted().drawn()

    def _fitted(self) -> Group:

        columns = [_Column(name, cells) for name, *cells in zip(self._columns, *self._rows, strict=True)]
        layout = _TableLayout(columns, terminal_width())
        heading, *lines = layout.lines
        texts = [Text.assemble(*((cell, STYLES.get(cell.rstrip(), "")) for cell in line)) for line in lines]
        if layout.is_cut:
            texts.append(Text(flowed(CUT_NOTE), "dim"))
        return Group(Text("".join(heading), "bold"), *texts)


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


def terminal_width() -> int | None:
    """Return the width of standard output, or None if it is not a terminal."""
    if not sys.stdout.isatty():
        return None
    import shutil

    return max(shutil.get_terminal_size().columns, WIDTH_MIN)


def flowed(text: str) -> str:
    """Wrap prose between words if standard output is a terminal. Otherwise return it unchanged."""

    width = terminal_width()
    return text if width is None else "\n".join(wrapped(text, width))


def write(content: Renderable) -> None:
    """Write content to standard output. Lines of text are not broken, so that commands can be copied."""
    if not sys.stdout.isatty() and not any(name in os.environ for name in _FORCE_TERMINAL):
        click.echo(content.plain(), nl=False)  # it writes UTF-8 if the locale is ASCII
        return
    from rich.console import Console

    console = Console(highlight=False, emoji=False, markup=False)
    console.width = NATURAL_WIDTH
    put = console.print
    put(Group(content).drawn(), crop=False)  # rich would wrap a text that is not in a group


def table(columns: str, rows: Iterable[Iterable[object]], none: str) -> Renderable:
    """Build a table from `rows` and the comma-separated column names in `columns`.

    If there are no rows, return the message in the `none` argument instead. A column whose name ends in `?`
    is omitted if all its cells are empty. The marks `*` and `-` come before it, as in `error*?`.
    """
    names = columns.split(", ")
    cells = [tuple(row) for row in rows]
    if not cells:
        return Text(none)
    kept = [i for i, name in enumerate(names) if not name.endswith("?") or any(row[i] for row in cells)]
    return Table([names[i].removesuffix("?") for i in kept], ([row[i] for i in kept] for row in cells))


def pretty(document: Any) -> str:
    """Format a document as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(document), indent=2).decode()


def compact(document: Any) -> str:
    """Format a document as one line of JSON."""
    return msgspec.json.encode(document).decode()


def short(document: Any) -> str:
    """Format a document as one line of JSON, truncated if it is long."""
    return shortened(compact(document), LONG_TEXT)


def duration(seconds: float) -> str:
    """Format a duration in its largest unit, rounded down: `45 s`, `37 min`, `2 h`, `3 d`."""
    size, unit = next((pair for pair in _UNITS if seconds >= pair[0]), _UNITS[-1])
    return f"{seconds // size:.0f} {unit}"


def counted(**counts: int) -> str:
    """Format counts with plural nouns, as in "1 attempt, 0 failures"."""
    return ", ".join(f"{count} {word}{'' if count == 1 else 's'}" for word, count in counts.items())


class _Column:
    """A column's name, marks and cells. `cells[0]` is the heading."""

    def __init__(self, marked_name: str, cells: Sequence[str]) -> None:
        self.name = marked_name.rstrip("*-")
        self.is_prose = marked_name.endswith("*")
        self.is_detail = marked_name.endswith("-")
        self.cells = [self.name, *cells]
        self.width = max(_width(line) for cell in self.cells for line in cell.split("\n"))
        self.least_width = min(self.width, PROSE_WIDTH_MIN) if self.is_prose else self.width


class _TableLayout:
    """The lines of a table that is at most `width` wide. If `width` is None, every cell is whole.

    Attributes:
        lines: The heading and then the rows. Each line is a list of cells, with their padding.
        is_cut: True if any text was shortened or left out.
    """

    def __init__(self, columns: Sequence[_Column], width: int | None) -> None:
        widths = {column: column.width for column in columns} if width is None else _allot(columns, width)
        inline = {column: widths[column] for column in columns if column in widths}
        others = [column for column in columns if column not in widths]
        below = [column for column in others if not column.is_detail]
        self.is_cut = any(column.is_detail and any(column.cells[1:]) for column in others)
        self.lines: list[list[str]] = []
        for row in range(len(columns[0].cells)):
            self.lines += self._aligned(inline, row)
            if row and width:
                self.lines += ([INDENT + line] for line in self._continued(below, row, width - len(INDENT)))

    def _aligned(self, widths: dict[_Column, int], row: int) -> Iterator[list[str]]:
        cells = (column.cells[row].split("\n") for column in widths)
        for texts in zip_longest(*cells, fillvalue=""):
            line = [
                _padded(self._shortened(text, width), width)
                for text, width in zip(texts, widths.values(), strict=True)
            ]
            while len(line) > 1 and line[-1].isspace():
                line.pop()
            yield [*line[:-1], line[-1].rstrip()]

    def _continued(self, columns: Sequence[_Column], row: int, width: int) -> list[str]:
        """Return a row's cells as `name: value`, with as many on each line as fit."""
        lines: list[str] = []
        for column in columns:
            if not column.cells[row]:
                continue
            text = ": ".join(filter(None, (column.name, column.cells[row])))
            if column.is_prose:
                text = self._shortened(text.replace("\n", " "), width)
            if lines and "\n" not in text and _width(lines[-1] + GAP + text) <= width:
                lines[-1] += GAP + text
            else:
                lines += wrapped(text, width)
        return lines

    def _shortened(self, text: str, width: int) -> str:
        if _width(text) <= width:
            return text
        from rich.cells import set_cell_size

        self.is_cut = True
        return set_cell_size(text, width - 1) + "…"


def wrapped(text: str, width: int) -> Iterator[str]:
    """Break lines at spaces, keeping their indentation. A longer word stays whole, so it can be copied."""
    for paragraph in text.split("\n"):
        content = paragraph.lstrip(" \t")
        indent = paragraph.removesuffix(content)
        first, *words = content.split(" ")
        line = indent + first
        for word in words:
            if _width(f"{line} {word}".expandtabs()) <= width:
                line += f" {word}"
            elif word:
                yield line
                line = indent + word
        yield line


def _allot(columns: Sequence[_Column], width: int) -> dict[_Column, int]:
    """Choose the columns that stand side by side, and return their widths."""
    first, *others = columns
    widths = {first: first.least_width}

    def room() -> int:
        return max(0, width - sum(widths.values()) - len(GAP) * (len(widths) - 1))

    def add(candidates: Sequence[_Column]) -> None:
        for column in candidates:
            if len(GAP) + column.least_width <= room():
                widths[column] = column.least_width

    def widen(limit: int) -> None:
        for column, current in widths.items():
            widths[column] = max(current, min(column.width, limit, current + room()))

    # By priority: the first prose column, the columns that must stay whole, further prose, and details.
    prose = [each for each in others if each.is_prose]
    whole = [each for each in others if not (each.is_prose or each.is_detail)]
    add(prose[:1])
    add(sorted(whole, key=lambda each: each.width))
    widen(PROSE_WIDTH_PREFERRED)
    add([each for each in prose[1:] if min(each.width, PROSE_WIDTH_PREFERRED) < room()])
    widen(PROSE_WIDTH_PREFERRED)
    add([each for each in others if each.is_detail])
    widen(width)
    return widths


def _width(line: str) -> int:
    if line.isascii():
        return len(line)
    from rich.cells import cell_len

    return cell_len(line)


def _padded(text: str, width: int) -> str:
    return text + " " * (min(width, PADDING_MAX) - _width(text)) + GAP
