"""Read tasks from CSV as spreadsheets save it, separated by commas, semicolons, tabs or vertical bars.

To detect the separator, each candidate is tried until the header row has `queue` and `kind` columns. Cells
that go into a task's brief (its input) stay strings, because numbers and dates have too many formats to parse
reliably.

A header that looks like data, or a row of units or totals, only leads to a warning or a question. It never
changes how the row is read.
"""

from __future__ import annotations

import csv
import io
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Set
from itertools import chain, islice
from typing import Any, Final

from msgspec import Struct

from tessera.core.documents.exact_json import document
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.core.text.safe_text import shortened
from tessera.core.time_parsing import seconds
from tessera.plans.records import csv_text
from tessera.plans.records.csv_text import SEPARATORS, TITLE_ROWS_MAX, field_name, first_row, read_rows
from tessera.plans.records.row_choices import NUMBER, is_row_of_totals, is_row_of_units
from tessera.plans.records.workbooks.cells import HOW_TO_CALCULATE, NO_VALUE, Worksheet
from tessera.plans.vocabulary import priority_of

REQUIRED: Final = frozenset({"queue", "kind"})
FIELDS: Final = REQUIRED | {
    "brief",
    "effect_class",
    "priority",
    "task_id",
    "depends_on",
    "delay_seconds",
    "traceparent",
}
_FAILED_FORMULA: Final = re.compile(r"#(?:N/A|[A-Z]+(?:/0)?[!?])")  # #REF!, #DIV/0!, #NAME?, #N/A
_INTEGER: Final = re.compile(r"([+-]?\d+)(?:[.,]0{1,2})?", re.ASCII)  # a spreadsheet may add ".00"
_WORD: Final = re.compile(r"[^\W\d_]{2}|^[Pp]\d$")  # unlike 1e3 or 2k
_BETWEEN_IDS: Final = re.compile(r"[,;\s]+")
_YEAR: Final = re.compile(r"(?:19|20)\d\d(?:-\d\d)?")  # a common name for a column
_ADDRESS: Final = re.compile(
    r"\w+://\S+"  # a URL
    r"|[^\s@]+@\S+"  # an email address
    r"|[.~]?/\S+"  # a path
    r"|\S+\.(?:com|org|net|io|pdf|docx?|xlsx?|csv|json|txt|md|html|png|jpe?g|py|js)"  # a host or a file
    r"|[A-Z]+-\d+"  # a ticket's key
)
_NAME_WORDS_MAX: Final = 3  # in the header of a single column


class Column(Struct, frozen=True):
    """A named column of a table."""

    index: int
    name: str  # as written in the header
    field: str | None  # the task field, or None if the column goes into the brief
    is_repeated: bool = False  # the cells of all columns with this name become a list

    @property
    def is_input(self) -> bool:
        """True if the column goes into the brief, or is the brief."""
        return self.field in (None, "brief")

    @property
    def place(self) -> str:
        """The column's spreadsheet letter and name, for error messages."""
        return f"column {_letters(self.index)} ({shortened(self.name, 40)})"


class Table:
    """The tasks of a CSV file. An invalid or ambiguous cell raises `ValueError` with its row and column."""

    def __init__(
        self,
        lines: Iterator[str],
        defaults: Mapping[str, Any],
        separators: str = SEPARATORS,
        *,
        raw: bool = False,
        header_row: int | None = None,
    ) -> None:
        """Start reading the CSV text in `lines`, and find its header row unless `header_row` is given.

        `defaults` supplies values for empty cells and missing columns.

        A file written by `tessera results` escapes formula-like cells with a leading apostrophe. That
        escaping is undone unless `raw` is set.
        """
        self._defaults = defaults
        self._warnings: dict[str, str] = {}  # the first of each type
        csv.field_size_limit(BRIEF_BYTES_MAX)
        beginning = list(islice(lines, 2 * TITLE_ROWS_MAX))
        if not "".join(beginning).strip():
            raise ValueError("the file is empty")
        self._beginning = beginning
        self._separators = separators
        if header_row is None:
            header = _header(beginning, defaults.keys(), separators)
        else:
            header = _numbered_row(header_row, beginning, separators)
        self.separator, self.header_row, names = header
        self.rows = read_rows(chain(beginning, lines), self.separator)
        if not raw and (csv_text.RESULTS_COLUMN in names or csv_text.has_answers(names)):
            names = [csv_text.unescape(name) for name in names]
            self.rows = ((number, [*map(csv_text.unescape, cells)]) for number, cells in self.rows)
        self.names = names
        self.columns = _columns(names, self.header_row)
        self._unnamed = [index for index, name in enumerate(names) if not name]
        self._units_row = 0
        is_certain = header_row is not None or any(column.field for column in self.columns)
        self.odd_name = None if is_certain else _data_in_header(names)
        if self.odd_name:
            self._warnings["header"] = (
                f"row {self.header_row} is read as the header, but {shortened(self.odd_name, 40)!r} looks"
                " like data. If that row is a task, add a row of column names above it"
            )

    @classmethod
    def of_worksheet(cls, worksheet: Worksheet, defaults: Mapping[str, Any], header_row: int | None) -> Table:
        """Return the table in a worksheet."""
        return cls(worksheet.lines(), defaults, ",", raw=True, header_row=header_row)

    @property
    def warnings(self) -> list[str]:
        """Warnings about the rows that have been read so far."""
        return list(self._warnings.values())

    @property
    def brief_names(self) -> list[str]:
        """The names of the columns that become fields of each task's `brief` (its input)."""
        return list(dict.fromkeys(column.name for column in self.columns if column.field is None))

    @property
    def option_names(self) -> list[str]:
        """The names of the columns that set a task's options, and so are not part of its input."""
        return [column.name for column in self.columns if not column.is_input]

    @property
    def has_doubtful_kind(self) -> bool:
        """True if there is a `kind` column, but no other column that only a file of tasks would have."""
        return {column.field for column in self.columns} - {None, "priority"} == {"kind"}

    def filled_rows(self) -> Iterator[tuple[int, list[str]]]:
        """Yield the number and cells of each row below the header, skipping empty rows."""
        rows = (row for row in islice(self.rows, self.header_row, None) if any(row[1]))
        first = list(islice(rows, 2))
        if len(first) == 2 and is_row_of_units(first[0][1], below=first[1][1]):
            self._units_row = first[0][0]
        yield from chain(first, rows)

    def summary(self, number: int, cells: list[str]) -> str | None:
        """Return "units" or "totals" if one of the `filled_rows` looks like that."""
        if number == self._units_row:
            return "units"
        return "totals" if is_row_of_totals(cells) else None

    def possible_headers(self) -> Iterator[csv_text.Row]:
        """Yield the file's first rows, as each separator splits them."""
        for separator in self._separators:
            yield from islice(read_rows(self._beginning, separator, strict=False), TITLE_ROWS_MAX)

    def use_only(self, used: list[int]) -> None:
        """Read only these columns as input, and as plain text. Other input cells may then hold anything."""
        fields = [column for column in self.columns if not column.is_input]
        self.columns = [*(Column(index, self.names[index], None) for index in used), *fields]
        self._unnamed = []

    def warn(self, topic: str, warning: str) -> None:
        """Record a warning, unless there is already one about `topic`."""
        self._warnings.setdefault(topic, warning)

    def check_width(self, number: int, cells: list[str]) -> None:
        """Reject a cell without a column, which an unquoted separator may have pushed out of its own."""
        if len(cells) <= len(self.names) and not self._unnamed:
            return
        for index in (*self._unnamed, *range(len(self.names), len(cells))):
            if index < len(cells) and cells[index]:
                raise ValueError(
                    f"row {number}, column {_letters(index)}: the column has no name in row {self.header_row}"
                    " (the header). Name the column, or quote any cell that contains the separator. If"
                    " another row is the header, pass --header-row"
                )

    def task(self, number: int, cells: list[str]) -> dict[str, Any]:
        """Return the task of one row."""
        self.check_width(number, cells)
        task: dict[str, Any] = dict(self._defaults)
        brief: dict[str, Any] = {}
        repeated: dict[str, list[str]] = defaultdict(list)  # with the empty cells, which keep the positions
        for column in self.columns:
            cell = cells[column.index] if column.index < len(cells) else ""
            if column.is_repeated:
                repeated[column.name].append(cell)
            if not cell:
                continue
            try:
                check_formula(cell)
                if column.name == NO_VALUE:
                    raise ValueError(f"its name is a formula without a result: {HOW_TO_CALCULATE}")
                if column.is_repeated:
                    values = brief.setdefault(column.name, [])
                    values += repeated[column.name][len(values) :]
                elif column.field is None:
                    brief[column.name] = cell
                elif column.field == "priority" and _WORD.search(cell):
                    priority = priority_of(cell)
                    if priority is not None:
                        task["priority"] = priority
                    else:
                        brief[column.name] = cell
                        self.warn(
                            "priority",
                            f"row {number}: unknown priority {shortened(cell, 40)!r}. "
                            "Such words go into the brief and do not affect the order",
                        )
                else:
                    task[column.field] = _READERS.get(column.field, str)(cell)
            except (ValueError, InvalidRequest) as error:
                raise ValueError(f"row {number}, {column.place}: {error}") from error
        if not task.keys() >= REQUIRED:
            raise ValueError(f"row {number}: the {min(REQUIRED - task.keys())} cell is empty")
        brief_cell = task.setdefault("brief", brief)
        if brief_cell is brief:
            return task
        if duplicates := brief_cell.keys() & brief.keys():
            raise ValueError(
                f"row {number}: {min(duplicates)!r} is set twice, in its own column and in the JSON of the "
                "`brief` column: remove one"
            )
        return {**task, "brief": {**brief_cell, **brief}}


def check_formula(cell: str) -> None:
    """Raise `ValueError` if a cell has a formula that failed, or that was never calculated."""
    if cell == NO_VALUE:
        raise ValueError(f"the formula has no result: {HOW_TO_CALCULATE}")
    if _FAILED_FORMULA.fullmatch(cell):
        raise ValueError(f"{cell} is a formula error: fix or clear the cell")


def fields_among(names: Set[str]) -> frozenset[str]:
    """Return the task fields among these names. `needs` and `after` require task ids too."""
    return FIELDS if names.isdisjoint({"task_id", "depends_on"}) else FIELDS | {"needs", "after"}


def has_header(beginning: str) -> bool:
    """Return True if the text starts with a CSV header that has `queue` and `kind`."""
    lines = io.StringIO(beginning, newline="").readlines()[: 2 * TITLE_ROWS_MAX]
    return _row_naming(REQUIRED, lines, SEPARATORS) is not None


def _header(beginning: list[str], passed_fields: Set[str], separators: str) -> tuple[str, int, list[str]]:
    """Find the CSV header row, and return the separator, the row's number and the column names.

    The header is recognized by its `queue` and `kind` columns. Either column may be absent if it is among the
    `passed_fields` from the command line. If both are absent, the header is guessed from the file's layout.
    """
    required = REQUIRED - passed_fields
    header = _row_naming(REQUIRED, beginning, separators) or (
        _row_naming(required, beginning, separators) if required else first_row(beginning, separators)
    )
    if header is None:
        raise ValueError(
            f"cannot read the file as JSON or CSV: none of the first {TITLE_ROWS_MAX} rows has the"
            f" column{'s' * (len(required) > 1)} {' and '.join(sorted(required, reverse=True))}"
            ". Add a header row, or pass "
            f"{' and '.join(f'--{name}' for name in sorted(required, reverse=True))}"
        )
    return header


def _numbered_row(number: int, beginning: list[str], separators: str) -> tuple[str, int, list[str]]:
    """Return the row that the user has named as the header, with the separator that splits it most."""
    readings = [
        (separator, number, cells)
        for separator in separators
        for _, cells in islice(read_rows(beginning, separator, strict=False), number - 1, number)
        if any(cells)
    ]
    if not readings:
        raise ValueError(f"row {number} is empty: pass the number of the row with the column names")
    return max(readings, key=lambda reading: len(reading[2]))


def _row_naming(fields: Set[str], beginning: list[str], separators: str) -> tuple[str, int, list[str]] | None:
    """Find the first row that contains every column name in `fields`.

    Return `(separator, row number, cells)`, or None if there is no such row.
    """
    for separator in separators:
        rows = read_rows(beginning, separator, strict=False)
        for number, cells in islice(rows, TITLE_ROWS_MAX):
            if {field_name(cell) for cell in cells} >= fields:
                return separator, number, cells
    return None


def _columns(names: list[str], header: int) -> list[Column]:
    columns: list[Column] = []
    counts = Counter(names)
    by_field: dict[str, Column] = {}
    fields = fields_among(set(map(field_name, names)))
    for index, name in enumerate(names):
        field = field_name(name)
        if field in fields:
            column = Column(index, name, field)
            columns.append(column)
            other = by_field.setdefault(field, column)
            if other is not column:
                raise ValueError(f"row {header}: {other.place} and {column.place} have the same name")
        elif name:
            columns.append(Column(index, name, None, is_repeated=counts[name] > 1))
    return columns


def _letters(index: int) -> str:
    """Return the spreadsheet letters of a column index: A to Z, then AA."""
    letters = ""
    index += 1
    while index:
        index, rest = divmod(index - 1, 26)
        letters = chr(ord("A") + rest) + letters
    return letters


def _integer(cell: str) -> int:
    match = _INTEGER.fullmatch(cell)
    if match is None:
        raise ValueError(
            f"{shortened(cell, 40)!r} is not an integer: write it without separators, such as 1000"
        )
    return int(match[1])


def _duration(cell: str) -> float:
    if re.fullmatch(r"[1-9]\d{0,2},\d{3}", cell):
        raise ValueError(f"the comma in {cell!r} is ambiguous: write a decimal point, or no separator")
    return seconds(re.sub(r"^(\d+),(?=\d)", r"\1.", cell))


def _brief(cell: str) -> dict[str, Any]:
    try:
        brief = document(cell)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"invalid JSON: {error}") from error
    if not isinstance(brief, dict):
        raise ValueError('the task input must be a JSON object, such as {"url": "..."}')
    return brief


_READERS: Final[dict[str, Any]] = {
    "priority": _integer,
    "delay_seconds": _duration,
    "brief": _brief,
    **dict.fromkeys(("needs", "after", "depends_on"), lambda cell: [*filter(None, _BETWEEN_IDS.split(cell))]),
}


def _data_in_header(header: list[str]) -> str | None:
    """Return a cell of the header that looks like data instead of a column's name, or None."""
    for cell in header:
        if _ADDRESS.fullmatch(cell) or (NUMBER.fullmatch(cell) and not _YEAR.fullmatch(cell)):
            return cell
    is_sentence = len(header) == 1 and len(header[0].split()) > _NAME_WORDS_MAX
    return header[0] if is_sentence else None
