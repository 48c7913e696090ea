"""Lay out a table in a given width.

A mark at the end of a column's name says what may be lost if the table is too wide:

- `title*` is prose, which may be shortened.
- `priority-` is a detail, which may be left out.

Unmarked columns, such as ids, always stay whole. A column that does not fit, and may not be left out,
continues on an indented line below each row.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final

GAP: Final = "  "
INDENT: Final = "  "
PROSE_WIDTH_MIN: Final = 20
PROSE_WIDTH_PREFERRED: Final = 50  # details get only the room that is left after this
PADDING_MAX: Final = 200  # so that one huge cell does not widen every row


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
        widths = {each: each.width for each in columns} if width is None else _allot(columns, width)
        inline = {each: widths[each] for each in columns if each in widths}
        others = [each for each in columns if each not in widths]
        below = [each for each in others if not each.is_detail]
        self.is_cut = any(each.is_detail and any(each.cells[1:]) for each in others)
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
