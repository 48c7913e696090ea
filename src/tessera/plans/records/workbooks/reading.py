"""Choose a workbook's worksheet, and read its rows."""

from __future__ import annotations

from collections.abc import Callable
from typing import BinaryIO, Final
from xml.etree.ElementTree import Element

from openpyxl.utils import column_index_from_string

from tessera.core.progress import ProgressCallback
from tessera.plans.records.workbooks.archive import TooLarge
from tessera.plans.records.workbooks.cells import ROWS_MAX, Worksheet
from tessera.plans.records.workbooks.formulas import Formulas
from tessera.plans.records.workbooks.workbook import TRUE, Tab, Workbook

COLUMNS_MAX: Final = 16_384  # Excel's own limit
CELLS_MAX: Final = 10_000_000
CHARS_MAX: Final = 200_000_000  # cells can share one stored text


def read(
    file: BinaryIO, name: str | None, fits: Callable[[Worksheet], bool], on_progress: ProgressCallback
) -> Worksheet:
    """Return the worksheet `name`, or else the only visible one that has cells, or the only one that `fits`.

    Raise `ValueError` if there is no such worksheet, or if the file is invalid or too large.
    """
    try:
        workbook = Workbook(file)
        worksheets = _candidates(workbook, name, on_progress)
    except TooLarge:
        raise
    except Exception as error:  # the archive, the parser and openpyxl raise many classes of exceptions
        raise ValueError(
            f"cannot read the workbook ({str(error).partition(chr(10))[0]}). "
            "Open it in a spreadsheet program, and save it as .xlsx without a password"
        ) from error
    if len(worksheets) > 1:
        worksheets = list(filter(fits, worksheets))
    if len(worksheets) == 1:
        return worksheets[0]
    problem = "several worksheets" if worksheets else "no worksheet"
    names = [sheet.name for sheet in worksheets] or [tab.name for tab in workbook.tabs]
    raise ValueError(
        f"the workbook has {problem} with matching rows. Pass --worksheet with one of: "
        + ", ".join(map(repr, names))
    )


def _candidates(workbook: Workbook, name: str | None, on_progress: ProgressCallback) -> list[Worksheet]:
    """Return the filled worksheets that are visible, or are called `name`."""
    if name is None:
        chosen = [tab for tab in workbook.tabs if tab.is_visible]
    else:
        chosen = [tab for tab in workbook.tabs if tab.name.casefold() == name.casefold()]
    if len({tab.part.lower() for tab in chosen}) < len(chosen):
        raise ValueError("several worksheets are stored in the same part")
    filled = []
    cells = 0
    for tab in chosen:
        worksheet = _WorksheetReader(workbook, tab).read(on_progress)
        if worksheet.rows:
            filled.append(worksheet)
            cells += len(worksheet.rows) * len(worksheet.rows[0])
        if cells > CELLS_MAX:
            raise TooLarge(f"the worksheets have more than {CELLS_MAX:,} cells", "name one with --worksheet")
    return filled


class _WorksheetReader:
    """Reads one worksheet, and checks the limits before it stores a cell."""

    def __init__(self, workbook: Workbook, tab: Tab) -> None:
        self._workbook = workbook
        self._tab = tab
        self._formulas = Formulas(needs_calculation=workbook.needs_calculation)
        self._rows: list[list[str]] = []  # up to the last filled cell
        self._width = 0
        self._cells = 0  # also those that are empty, or are stored twice
        self._chars = 0

    def read(self, on_progress: ProgressCallback) -> Worksheet:
        """Return the worksheet, without the empty rows and columns that formatting leaves at its end."""
        hidden = set()
        declared_rows = 0  # it is often wrong
        number = 0
        for element in self._workbook.archive.elements(self._tab.part, "dimension", "row"):
            if element.tag == "dimension":
                declared_rows = _last_row(element.get("ref", ""))
                continue
            number = int(float(element.get("r", number + 1)))
            if not 1 <= number <= ROWS_MAX:
                raise self._too_large()
            self._add_row(number - 1, element)
            if element.get("hidden") in TRUE or element.get("ht") == "0":
                hidden.add(number)
            if number % 1_000 == 1:
                on_progress("reading the workbook", number, max(declared_rows, number))
        for row, column, marker in self._formulas.uncalculated(self._rows):
            self._count(1)
            self._store(row, column, marker)
        for cells in self._rows:
            cells += [""] * (self._width - len(cells))
        filled = (number for number in hidden if number <= len(self._rows) and any(self._rows[number - 1]))
        return Worksheet(self._tab.name, self._rows, frozenset(filled))

    def _add_row(self, row: int, element: Element) -> None:
        cells = element.findall("c")
        if len(cells) > COLUMNS_MAX:
            raise TooLarge(f"row {row + 1} of {self._tab.name!r} has more than {COLUMNS_MAX:,} cells")
        self._count(len(cells))
        column = -1
        for cell in cells:
            address = cell.get("r")
            column = column_index_from_string(address.rstrip("0123456789")) - 1 if address else column + 1
            if not len(cell):  # it has only a style
                continue
            formula = cell.find("f")
            if formula is not None:
                self._formulas.add(row, column, cell, formula)
            if text := self._workbook.text(cell):
                self._store(row, column, text)

    def _count(self, cells: int) -> None:
        self._cells += cells
        if self._cells > CELLS_MAX:
            raise self._too_large()

    def _store(self, row: int, column: int, text: str) -> None:
        if row >= len(self._rows) or column >= self._width:
            self._grow(max(row + 1, len(self._rows)), max(column + 1, self._width))
        self._chars += len(text)
        if self._chars > CHARS_MAX:
            raise self._too_large()
        cells = self._rows[row]
        if column >= len(cells):
            cells += [""] * (self._width - len(cells))
        cells[column] = text

    def _grow(self, height: int, width: int) -> None:
        if height * width > CELLS_MAX:
            raise self._too_large()
        self._rows += [[] for _ in range(height - len(self._rows))]
        self._width = width

    def _too_large(self) -> TooLarge:
        return TooLarge(
            f"the worksheet {self._tab.name!r} has more than {ROWS_MAX:,} rows, {CELLS_MAX:,} cells or "
            f"{CHARS_MAX:,} characters"
        )


def _last_row(cell_range: str) -> int:
    """Return the number at the end of a range such as `A1:C40`, or 0."""
    digits = cell_range[len(cell_range.rstrip("0123456789")) :]
    return int(digits or 0)
