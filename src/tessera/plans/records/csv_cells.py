"""CSV that a spreadsheet can open without evaluating anything.

Spreadsheets run a cell that starts with `=`, `+`, `-` or `@` as a formula, which is unsafe for text that an
agent wrote. `escape` adds a leading apostrophe to mark the cell as text, and `unescape` removes it again.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

# A column that only `tessera results` writes. Other files keep their apostrophes when they are read.
RESULTS_COLUMN: Final = "requeued_as"
SHEET_COLUMNS: Final = ("answer", "error", "state", "task")  # what `results --sheet` adds
# Spreadsheets skip leading spaces and control characters. East Asian versions accept the full-width signs.
_FORMULA: Final = re.compile(r"[\s\x00-\x1f\ufeff]*[=+\-@\uff1d\uff0b\uff0d\uff20]")
_NEGATIVE_NUMBER: Final = re.compile(r"-[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?")
# Python's csv module leaves `;`, tab and CR unquoted, where a spreadsheet may start a new cell or row.
_NEEDS_QUOTES: Final = re.compile(r'[",;\t\r\n]')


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
