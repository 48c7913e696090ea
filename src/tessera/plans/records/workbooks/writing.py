"""Write rows of text as a workbook."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, BinaryIO, Final

from tessera.core.errors import InvalidRequest
from tessera.plans.records.workbooks.cells import NO_VALUE, ROWS_MAX, Typed

CELL_BYTES_MAX: Final = 64_000  # in UTF-16, of which Excel's cells hold 65,534
_SHORTENED: Final = "… [shortened to fit a cell]"
_CELL_BYTES_HELD: Final = 65_534
# What XML cannot hold, and text that a spreadsheet program would take for such an escape.
_NEEDS_ESCAPE: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]|_(?=x[0-9A-Fa-f]{4}_)")
_OUTSIDE_REFERENCE: Final = re.compile(r'(?:"[^"]*+"|[^"!\[])*+[!\[]')  # to a worksheet or a table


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
        text = _without_broken_formula(text)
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


def _without_broken_formula(text: str) -> str:
    """Turn an uncalculated formula into text if it refers to something that the new workbook lacks."""
    if text != NO_VALUE or not isinstance(text, Typed):
        return text
    formula = getattr(text.value, "text", text.value) or ""  # an array formula is an object
    return formula if _OUTSIDE_REFERENCE.match(formula) else text


def _storable(text: str) -> str:
    escaped = _NEEDS_ESCAPE.sub(lambda match: f"_x{ord(match[0]):04X}_", text)
    return (
        escaped if len(escaped.encode("utf-16-le")) <= _CELL_BYTES_HELD else cut_to_cell(escaped) + _SHORTENED
    )
