"""A table of tasks as a spreadsheet saves it: CSV with commas, semicolons, tabs or bars.

Python's csv module reads it. The separator need not be guessed from the data, as clevercsv does it: it is the
one that makes columns called `queue` and `kind` of some row. What cells say stays text; a number or a date is
spelt in too many ways to be read without a guess.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable, Iterator, Mapping, Set
from itertools import chain, islice
from typing import Any, Final

from msgspec import Struct

from tessera.cli.common import csv_cells
from tessera.core.exact_json import document
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.core.safe_text import shortened
from tessera.core.typed_times import seconds

SEPARATORS: Final = ",;\t|"
TITLE_ROWS_MAX: Final = 50  # above the names of the columns
NEEDED: Final = frozenset({"queue", "kind"})
FIELDS: Final = NEEDED | {
    "brief",
    "effect_class",
    "priority",
    "task_id",
    "depends_on",
    "delay_seconds",
    "traceparent",
}
_JOINTS: Final = re.compile(r"[\s_-]+")
_FAILED_FORMULA: Final = re.compile(r"#(?:N/A|[A-Z]+(?:/0)?[!?])")  # #REF!, #DIV/0!, #NAME?, #N/A
_WHOLE: Final = re.compile(r"([+-]?\d+)(?:[.,]0{1,2})?", re.ASCII)  # a spreadsheet may add decimals to it
_BETWEEN_IDS: Final = re.compile(r"[,;\s]+")

Row = tuple[int, list[str]]


class Column(Struct, frozen=True):
    """A named column of a table."""

    index: int
    name: str  # as it is written
    field: str | None  # of a task; None: the column belongs into the brief

    @property
    def place(self) -> str:
        """Where a spreadsheet shows it."""
        return f"column {_letters(self.index)} ({shortened(self.name, 40)})"


class Table:
    """The tasks of a table. What cannot be read without a guess is a ValueError with its row and column."""

    def __init__(self, lines: Iterator[str], defaults: Mapping[str, str] = {}, *, raw: bool = False) -> None:
        """`defaults` are the fields of a task whose cell is empty, or whose column is missing. Cells that
        `tessera results` escaped for spreadsheets are restored, unless `raw` is set.
        """
        self._defaults = defaults
        csv.field_size_limit(BRIEF_BYTES_MAX)
        beginning = list(islice(lines, 2 * TITLE_ROWS_MAX))
        if not "".join(beginning).strip():
            raise ValueError("the file is empty")
        separator, self._header, names = _header(beginning, defaults.keys())
        self._rows = _rows(chain(beginning, lines), separator)
        if csv_cells.RESULTS_COLUMN in names and not raw:
            names = [csv_cells.unescape(name) for name in names]
            self._rows = ((number, [*map(csv_cells.unescape, cells)]) for number, cells in self._rows)
        self.columns = _columns(names, self._header)

    @property
    def brief_names(self) -> list[str]:
        """The columns that make the briefs."""
        return [column.name for column in self.columns if column.field is None]

    def tasks(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Each task with its row, as spreadsheets count rows. Empty rows are passed over."""
        for number, cells in islice(self._rows, self._header, None):
            if any(cells):
                yield number, self._task(number, cells)

    def _task(self, number: int, cells: list[str]) -> dict[str, Any]:
        task: dict[str, Any] = dict(self._defaults)
        brief: dict[str, Any] = {}
        known = {column.index for column in self.columns}
        for index, cell in enumerate(cells):
            if cell and index not in known:
                raise ValueError(
                    f"row {number}, column {_letters(index)}: the column has no name in row {self._header}: "
                    "give it one, or put a text that holds the separator in quotes"
                )
        for column in self.columns:
            cell = cells[column.index] if column.index < len(cells) else ""
            if not cell:
                continue
            try:
                if _FAILED_FORMULA.fullmatch(cell):
                    raise ValueError(f"{cell} is a formula that failed: mend it, or empty the cell")
                if column.field is None:
                    brief[column.name] = cell
                else:
                    task[column.field] = _READERS.get(column.field, str)(cell)
            except ValueError as error:
                raise ValueError(f"row {number}, {column.place}: {error}") from error
        for name in sorted(NEEDED - task.keys()):
            raise ValueError(f"row {number}: the cell of the column {name} is empty")
        given = task.get("brief", {})
        if twice := given.keys() & brief.keys():
            raise ValueError(f"row {number}: the brief has {min(twice)!r}, and so has a column")
        return {**task, "brief": {**given, **brief}}


def has_header(beginning: str) -> bool:
    """Whether a text begins as a table of tasks."""
    lines = io.StringIO(beginning, newline="").readlines()[: 2 * TITLE_ROWS_MAX]
    return _row_naming(NEEDED, lines) is not None


def _header(beginning: list[str], given: Set[str]) -> tuple[str, int, list[str]]:
    """The separator, the row with the columns' names, and those names. Columns whose fields are given
    otherwise may be missing; if no column is needed, the first row that is not empty has the names.
    """
    needed = NEEDED - given
    found = _row_naming(NEEDED, beginning) or (
        _row_naming(needed, beginning) if needed else _first_row(beginning)
    )
    if found is None:
        raise ValueError(
            f"neither JSON nor a table of tasks: none of the first {TITLE_ROWS_MAX} rows names the"
            f" column{'s' * (len(needed) > 1)} {' and '.join(sorted(needed, reverse=True))}"
            f" (or give {' and '.join(f'--{name}' for name in sorted(needed, reverse=True))})"
        )
    return found


def _row_naming(fields: Set[str], beginning: list[str]) -> tuple[str, int, list[str]] | None:
    """The first row whose cells name all of these fields, and the separator that makes it so."""
    for separator in SEPARATORS:
        rows = _rows(beginning, separator, strict=False)
        for number, cells in islice(rows, TITLE_ROWS_MAX):
            if {_field(cell) for cell in cells} >= fields:
                return separator, number, cells
    return None


def _first_row(beginning: list[str]) -> tuple[str, int, list[str]]:
    """The first row that is not empty, with the separator that makes the most cells of it. Above it may
    stand a line that names the separator, and titles: rows of one cell, each with an empty row below it.
    """
    rows = [
        (separator, number, cells)
        for separator in SEPARATORS
        for number, cells in _rows(beginning, separator, strict=False)
        if any(cells) and not cells[0].startswith("sep=")
    ]
    filled = {number for _, number, cells in rows if "".join(cells).strip(SEPARATORS)}
    first = min(number for _, number, _ in rows)
    wide = {number for _, number, cells in rows if sum(map(bool, cells)) > 1}
    header = min(wide, default=first)
    if header + 1 in wide and not any(number + 1 in filled for number in filled if number < header):
        first = header
    return max((row for row in rows if row[1] == first), key=lambda row: len(row[2]))


def _columns(names: list[str], header: int) -> list[Column]:
    columns: list[Column] = []
    for index, name in enumerate(names):
        field = _field(name)
        column = Column(index, name, field if field in FIELDS else None)
        for other in columns:
            if other.name == name or (field in FIELDS and other.field == field):
                raise ValueError(f"row {header}: {other.place} and {column.place} have one name")
        if name:
            columns.append(column)
    return columns


def _rows(lines: Iterable[str], separator: str, *, strict: bool = True) -> Iterator[Row]:
    """The rows, counted from 1, their cells without white space around them and with plain line feeds."""
    rows = csv.reader(lines, delimiter=separator, strict=strict)
    number = 0
    while True:
        number += 1
        try:
            cells = next(rows, None)
        except csv.Error as error:
            raise ValueError(f"row {number}: {error}: is a quote missing, or not doubled?") from error
        if cells is None:
            return
        yield number, [cell.replace("\r\n", "\n").strip() for cell in cells]


def _field(name: str) -> str:
    """A column's name as fields are spelt: `Depends on` is `depends_on`."""
    return _JOINTS.sub("_", name.strip().lower())


def _letters(index: int) -> str:
    """A column's place as spreadsheets have it: A to Z, then AA."""
    letters = ""
    index += 1
    while index:
        index, rest = divmod(index - 1, 26)
        letters = chr(ord("A") + rest) + letters
    return letters


def _whole(cell: str) -> int:
    found = _WHOLE.fullmatch(cell)
    if found is None:
        raise ValueError(
            f"{shortened(cell, 40)!r} is no whole number: write it without separators, such as 1000"
        )
    return int(found[1])


def _brief(cell: str) -> dict[str, Any]:
    try:
        brief = document(cell)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"not JSON: {error}") from error
    if not isinstance(brief, dict):
        raise ValueError("a brief is a JSON object")
    return brief


_READERS: Final[dict[str, Any]] = {
    "priority": _whole,
    "delay_seconds": seconds,
    "brief": _brief,
    "depends_on": lambda cell: [one for one in _BETWEEN_IDS.split(cell) if one],
}
