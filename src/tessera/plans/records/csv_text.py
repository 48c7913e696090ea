"""Read and write CSV in the way that spreadsheets do.

A spreadsheet's file may use any common separator, and may have title rows above its header.

Spreadsheets run a cell that starts with `=`, `+`, `-` or `@` as a formula, which is unsafe for text that an
agent wrote. `escape` adds a leading apostrophe to mark the cell as text, and `unescape` removes it again.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator
from typing import Final

SEPARATORS: Final = ",;\t|"
TITLE_ROWS_MAX: Final = 50  # rows allowed above the header
CELLS_PER_ROW_MAX: Final = 100_000
_SEPARATORS_PER_ROW_MAX: Final = 2_000_000  # also those in quoted cells, which may hold JSON
_WORD_BREAKS: Final = re.compile(r"[\s_-]+")
Row = tuple[int, list[str]]
# A column that only `tessera results` writes. Other files keep their apostrophes when they are read.
RESULTS_COLUMN: Final = "requeued_as"
SHEET_COLUMNS: Final = ("answer", "error", "state", "task")  # what `results --sheet` adds
# Spreadsheets skip leading spaces and control characters. East Asian versions accept the full-width signs.
_FORMULA: Final = re.compile(r"[\s\x00-\x1f\ufeff]*[=+\-@\uff1d\uff0b\uff0d\uff20]")
_NEGATIVE_NUMBER: Final = re.compile(r"-[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?")
# Python's csv module leaves `;`, tab and CR unquoted, where a spreadsheet may start a new cell or row.
_NEEDS_QUOTES: Final = re.compile(r'[",;\t\r\n]')


def read_rows(lines: Iterable[str], separator: str, *, strict: bool = True) -> Iterator[Row]:
    """Yield numbered rows, starting at 1, with cells stripped and line endings normalized.

    Without `strict`, the separator is only being tried, so a row that is too wide is cut instead of refused.
    """
    number = 0
    separators = 0

    def counted() -> Iterator[str]:
        """Stop at a huge row before the `csv` module has built its cells."""
        nonlocal separators
        for text in lines:
            separators += text.count(separator)
            if separators > _SEPARATORS_PER_ROW_MAX:
                raise _too_wide(number)
            yield text

    rows = csv.reader(counted(), delimiter=separator, strict=strict)
    while True:
        number += 1
        separators = 0
        try:
            cells = next(rows, None)
        except csv.Error as error:
            raise ValueError(f"row {number}: {error}: check for a missing or unescaped quote") from error
        if cells is None:
            return
        if strict and len(cells) > CELLS_PER_ROW_MAX:
            raise _too_wide(number)
        yield number, [cell.replace("\r\n", "\n").strip() for cell in cells[:CELLS_PER_ROW_MAX]]


def _too_wide(number: int) -> ValueError:
    return ValueError(f"row {number} has more than {CELLS_PER_ROW_MAX:,} cells: delete what is not needed")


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
    # Skip the rows above a table only if they are titles, each of which has an empty row below it.
    if header + 1 in wide and not any(number + 1 in filled for number in filled if number < header):
        first = header
    return max((row for row in rows if row[1] == first), key=lambda row: len(row[2]))


def field_name(name: str) -> str:
    """Normalize a column name to a field name: `Depends on` becomes `depends_on`."""
    return _WORD_BREAKS.sub("_", name.strip().lower())


def escape(cell: str) -> str:
    """Prefix a cell with an apostrophe if a spreadsheet could read it as a formula.

    Negative numbers are left unchanged.
    """
    return f"'{cell}" if _is_formula(cell) else cell


def unescape(cell: str) -> str:
    """Remove the apostrophe that `escape` added."""
    return cell[1:] if cell.startswith("'") and _is_formula(cell) else cell


def has_answers(names: Iterable[str]) -> bool:
    """Return True if a header has the columns that `results --sheet` adds."""
    return {name.removeprefix("result.") for name in names}.issuperset(SHEET_COLUMNS)


def line(cells: Iterable[str], separator: str = ",") -> str:
    """Format a row of CSV, including its line ending."""
    quoted = (
        '"' + cell.replace('"', '""') + '"' if _NEEDS_QUOTES.search(cell) or separator in cell else cell
        for cell in cells
    )
    return separator.join(quoted) + "\n"


def _is_formula(cell: str) -> bool:
    text = cell.lstrip("'")  # a cell that already looks escaped is escaped again, so that it round-trips
    return bool(_FORMULA.match(text)) and not _NEGATIVE_NUMBER.fullmatch(text)
