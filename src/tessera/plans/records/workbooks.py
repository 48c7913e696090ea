"""Read and write .xlsx workbooks as rows of text. openpyxl is imported on first use."""

from __future__ import annotations

import re
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from decimal import Decimal
from typing import Any, BinaryIO, Final, NamedTuple

from tessera.core.errors import InvalidRequest
from tessera.core.progress import ProgressCallback
from tessera.plans.records import csv_text

SUFFIXES: Final = (".xlsx", ".xlsm")
NO_VALUE: Final = "#UNCALCULATED!"  # stands for a formula that was saved without its result
ROWS_MAX: Final = 1_048_576  # Excel's own limit
CELLS_MAX: Final = 10_000_000
CHARS_MAX: Final = 200_000_000  # cells can share one stored text
EXPANDED_BYTES_MAX: Final = 200 << 20
EXPANSION_MAX: Final = 250  # times the compressed size, for a part of more than `_SMALL_PART_BYTES`
_SMALL_PART_BYTES: Final = 2 << 20
_ADVICE: Final = "delete what is not needed, or save the sheet as CSV"
_ESCAPE: Final = re.compile(r"_x(00[01][0-9A-F]|005F|FFF[EF])_")  # how Excel stores control characters
_DIGIT_GROUPS: Final = re.compile(r"0+(?:[- ]0+)*")  # number formats for ids and postal codes
CELL_BYTES_MAX: Final = 64_000  # in UTF-16, of which Excel's cells hold 65,534
_SHORTENED: Final = "… [shortened to fit a cell]"
_CELL_BYTES_HELD: Final = 65_534
# What XML cannot hold, and text that a spreadsheet program would take for such an escape.
_NEEDS_ESCAPE: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]|_(?=x[0-9A-Fa-f]{4}_)")


class TooLarge(ValueError):
    """A workbook exceeds a limit."""


class Typed(str):
    """The text of a cell that holds something else, such as a number or a date."""

    __slots__ = ("number_format", "value")
    number_format: str
    value: Any

    @classmethod
    def of(cls, text: str, value: Any, number_format: str = "General") -> Typed:
        """Return `text` with the value and the format that a copy of its cell needs."""
        cell = cls(text)
        cell.value = value
        cell.number_format = number_format
        return cell


class Worksheet(NamedTuple):
    """A worksheet's rows up to its last filled one. All have the same length."""

    name: str
    rows: list[list[str]]

    def lines(self) -> Iterator[str]:
        """Yield the rows as comma-separated lines."""
        return map(csv_text.line, self.rows)


def is_workbook(name: str, worksheet: str | None = None) -> bool:
    """Return True if a file is named like a workbook. Raise `ValueError` if not, despite a `worksheet`."""
    if worksheet is not None and not name.lower().endswith(SUFFIXES):
        raise ValueError("--worksheet needs an .xlsx file")
    return name.lower().endswith(SUFFIXES)


def read(
    file: BinaryIO, name: str | None, fits: Callable[[Worksheet], bool], on_progress: ProgressCallback
) -> Worksheet:
    """Return the worksheet `name`, or else the only visible one that has cells, or the only one that `fits`.

    Raise `ValueError` if there is no such worksheet, or if the file is invalid or too large.
    """
    try:
        with warnings.catch_warnings(action="ignore"):  # about features that have no effect on the values
            names, worksheets = _candidates(file, name, on_progress)
    except TooLarge:
        raise
    except Exception as error:  # the parser raises many classes of exceptions
        raise ValueError(
            f"cannot read the workbook ({str(error).partition(chr(10))[0]}). "
            "Open it in a spreadsheet program, and save it as .xlsx without a password"
        ) from error
    if len(worksheets) > 1:
        worksheets = list(filter(fits, worksheets))
    if len(worksheets) == 1:
        return worksheets[0]
    problem = "several worksheets" if worksheets else "no worksheet"
    raise ValueError(
        f"the workbook has {problem} with matching rows. Pass --worksheet with one of: "
        + ", ".join(map(repr, [sheet.name for sheet in worksheets] or names))
    )


def _candidates(
    file: BinaryIO, name: str | None, on_progress: ProgressCallback
) -> tuple[list[str], list[Worksheet]]:
    """Return the names of all worksheets, and the filled ones that are visible or are called `name`."""
    _check_expansion(file)
    with _opened(file, data_only=False) as workbook:
        sheets = workbook.worksheets
        if name is None:
            chosen = [sheet for sheet in sheets if sheet.sheet_state == "visible"]
        else:
            chosen = [sheet for sheet in sheets if sheet.title.casefold() == name.casefold()]
        filled = []
        for sheet in chosen:
            if rows := _rows(file, sheet, on_progress):
                filled.append(Worksheet(sheet.title, rows))
            if sum(len(worksheet.rows) * len(worksheet.rows[0]) for worksheet in filled) > CELLS_MAX:
                raise TooLarge(
                    f"the worksheets have more than {CELLS_MAX:,} cells: name one with --worksheet"
                )
    return [sheet.title for sheet in sheets], filled


def _check_expansion(file: BinaryIO) -> None:
    """Refuse a huge workbook before parsing it. `zipfile` never reads more than a part's declared size."""
    import zipfile

    with zipfile.ZipFile(file) as archive:
        parts = archive.infolist()
    size = sum(part.file_size for part in parts)
    if size > EXPANDED_BYTES_MAX or any(
        part.file_size > max(_SMALL_PART_BYTES, EXPANSION_MAX * part.compress_size) for part in parts
    ):
        raise TooLarge(
            f"the workbook expands to {size >> 20:,} MiB. The limit is {EXPANDED_BYTES_MAX >> 20} MiB, and "
            f"{EXPANSION_MAX} times the file's size: {_ADVICE}"
        )


def _opened(file: BinaryIO, *, data_only: bool) -> closing[Any]:
    import openpyxl

    return closing(openpyxl.load_workbook(file, read_only=True, data_only=data_only, keep_links=False))


def _rows(file: BinaryIO, sheet: Any, on_progress: ProgressCallback) -> list[list[str]]:
    """Read a worksheet. Only a second pass has the results of formulas, where a missing one looks empty."""
    # In openpyxl, a cell's `data_type` is "f" for a formula, "e" for an error, and "n" for a number or
    # nothing.
    rows = []
    formulas = {}
    for index, cells in _bounded_rows(sheet, on_progress):
        rows.append([_text(cell) if cell.value is not None else "" for cell in cells])
        if columns := [column for column, cell in enumerate(cells) if cell.data_type == "f"]:
            formulas[index] = columns
    if formulas:
        with _opened(file, data_only=True) as results:
            for index, cells in _bounded_rows(results[sheet.title], on_progress):
                for column in formulas.get(index, ()):
                    if cells[column].value is not None or cells[column].data_type != "n":
                        rows[index][column] = _text(cells[column])
    return _as_rectangle(rows, sheet.title)


def _bounded_rows(sheet: Any, on_progress: ProgressCallback) -> Iterator[tuple[int, tuple[Any, ...]]]:
    total = sheet.max_row or 0
    sheet.reset_dimensions()  # the declared size is often wrong
    cells = 0
    for index, row in enumerate(sheet.iter_rows()):
        cells += len(row)
        if index >= ROWS_MAX or cells > CELLS_MAX:
            raise _too_large(sheet.title)
        if index % 1_000 == 0:
            on_progress("reading the workbook", index, max(total, index))
        yield index, row


def _as_rectangle(rows: list[list[str]], name: str) -> list[list[str]]:
    """Remove the empty rows and columns at the end, which formatting leaves, and fill up the short rows."""
    for row in rows:
        while row and not row[-1]:
            row.pop()
    while rows and not rows[-1]:
        rows.pop()
    width = max(map(len, rows), default=0)
    if width * len(rows) > CELLS_MAX or sum(len(cell) for row in rows for cell in row) > CHARS_MAX:
        raise _too_large(name)
    for row in rows:
        row += [""] * (width - len(row))
    return rows


def _too_large(name: str) -> TooLarge:
    return TooLarge(
        f"the worksheet {name!r} has more than {ROWS_MAX:,} rows, {CELLS_MAX:,} cells or {CHARS_MAX:,} "
        f"characters: {_ADVICE}"
    )


def _text(cell: Any) -> str:
    value = cell.value
    if cell.data_type == "f":
        return Typed.of(NO_VALUE, value)
    if cell.data_type == "e":
        return Typed.of(value or "", value)
    if value is None or isinstance(value, str):
        return _ESCAPE.sub(lambda code: chr(int(code[1], 16)), value) if value else ""
    return Typed.of(_shown(value, cell.number_format), value, cell.number_format)


def _shown(value: Any, number_format: str) -> str:
    """Write a value in the same way for every locale. Of its format, only zeros and percent signs count."""
    if isinstance(value, bool):
        return str(value).upper()
    if not isinstance(value, int | float):
        return str(value).removesuffix(" 00:00:00")  # a date has no time
    number = Decimal(value if isinstance(value, int) else f"{value:.15g}")  # the digits that Excel shows
    pattern = re.sub(r'[\\"]', "", number_format)
    if _DIGIT_GROUPS.fullmatch(pattern) and number >= 0 and number == int(number):
        digits = str(int(number)).zfill(pattern.count("0"))
        rest = iter(reversed(digits))
        grouped = [next(rest) if sign == "0" else sign for sign in reversed(pattern)]
        return "".join([*grouped, *rest])[::-1]
    return f"{number.scaleb(2):f}%" if re.search(r"[0#] ?%", number_format) else f"{number:f}"


def cut_to_cell(text: str) -> str:
    """Return as much of a text as a cell can hold, with room for a remark."""
    return text.encode("utf-16-le")[:CELL_BYTES_MAX].decode("utf-16-le", errors="ignore")


def write(file: BinaryIO, name: str, rows: Iterable[Iterable[str]]) -> None:
    """Write a workbook with the one worksheet `name`. Only `Typed` cells are anything but text."""
    from openpyxl import Workbook
    from openpyxl.cell import WriteOnlyCell

    workbook = Workbook(write_only=True)
    sheet = workbook.create_sheet(name)

    def cell_of(text: str) -> Any:
        if isinstance(text, Typed):
            cell = WriteOnlyCell(sheet, text.value)
            if text.number_format != "General":
                cell.number_format = text.number_format
            return cell
        cell = WriteOnlyCell(sheet, _storable(text))
        cell.data_type = "s"
        if text.startswith(("=", "+", "-", "@")):
            cell.quotePrefix = True  # it also stays text after an edit
        return cell

    try:
        for index, row in enumerate(rows):
            if index == ROWS_MAX:
                raise InvalidRequest(f"a worksheet holds only {ROWS_MAX:,} rows: write a .csv file instead")
            sheet.append([cell_of(text) if text else None for text in row])
    finally:
        sheet.close()
    workbook.save(file)


def _storable(text: str) -> str:
    escaped = _NEEDS_ESCAPE.sub(lambda match: f"_x{ord(match[0]):04X}_", text)
    return (
        escaped if len(escaped.encode("utf-16-le")) <= _CELL_BYTES_HELD else cut_to_cell(escaped) + _SHORTENED
    )
