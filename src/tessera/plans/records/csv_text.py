"""Read CSV files that were saved by a spreadsheet.

Such a file may use any common separator, and may have title rows above its header.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator
from typing import Final

SEPARATORS: Final = ",;\t|"
TITLE_ROWS_MAX: Final = 50  # rows allowed above the header
_WORD_BREAKS: Final = re.compile(r"[\s_-]+")

Row = tuple[int, list[str]]


def read_rows(lines: Iterable[str], separator: str, *, strict: bool = True) -> Iterator[Row]:
    """Yield numbered rows, starting at 1, with cells stripped and line endings normalized."""
    rows = csv.reader(lines, delimiter=separator, strict=strict)
    number = 0
    while True:
        number += 1
        try:
            cells = next(rows, None)
        except csv.Error as error:
            raise ValueError(f"row {number}: {error}: check for a missing or unescaped quote") from error
        if cells is None:
            return
        yield number, [cell.replace("\r\n", "\n").strip() for cell in cells]


def first_row(beginning: list[str], separators: str = SEPARATORS) -> tuple[str, int, list[str]]:
    """Guess the header row of a CSV file, and return `(separator, row number, cells)`.

    `beginning` is the file's first lines. The header is the first non-empty row, ignoring a `sep=` line and
    title rows. A title row has one cell and is followed by an empty row. The separator is the one that splits
    the header into the most cells.
    """
    rows = [
        (separator, number, cells)
        for separator in separators
        for number, cells in read_rows(beginning, separator, strict=False)
        if any(cells) and not cells[0].startswith("sep=")
    ]
    filled = {number for _, number, cells in rows if "".join(cells).strip(SEPARATORS)}
    first = min(number for _, number, _ in rows)
    wide = {number for _, number, cells in rows if sum(map(bool, cells)) > 1}
    header = min(wide, default=first)
    if header + 1 in wide and not any(number + 1 in filled for number in filled if number < header):
        first = header
    return max((row for row in rows if row[1] == first), key=lambda row: len(row[2]))


def field_name(name: str) -> str:
    """Normalize a column name to a field name: `Depends on` becomes `depends_on`."""
    return _WORD_BREAKS.sub("_", name.strip().lower())
