"""Find the formulas that were never calculated.

A script cannot calculate the formulas that it writes. openpyxl saves no result. XlsxWriter, which pandas and
Polars use, saves 0 unless the script supplies a result, and asks for a calculation when the file is opened.
LibreOffice ignores that request, and saves the zeros again without it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element

from openpyxl.formula.translate import Translator
from openpyxl.utils import get_column_letter, range_boundaries
from openpyxl.worksheet.formula import ArrayFormula

from tessera.plans.records.workbooks.cells import NO_VALUE, Typed

_QUOTED: Final = re.compile(r"\"[^\"]*\"|'[^']*'")
_BRACKET: Final = re.compile(r"([()\[\]])")
_TEXT_FUNCTION: Final = re.compile(
    r"\s*(?:_xlfn\.)?(?:CONCAT(?:ENATE)?|TEXT(?:JOIN)?|UPPER|LOWER|PROPER|TRIM|LEFT|MID|RIGHT|SUBSTITUTE)\s*",
    re.IGNORECASE,
)


class _Formula(NamedTuple):
    """A formula whose cell is empty or 0. Its row and column count from 0."""

    row: int
    column: int
    text: str
    saved: str | None  # the result, which may be a placeholder
    shared_id: str | None
    array_range: str | None


class Formulas:
    """Collects the formulas of a worksheet while it is read, and then marks those without a result."""

    def __init__(self, *, needs_calculation: bool) -> None:
        self._has_placeholders = needs_calculation
        self._doubtful: list[_Formula] = []
        self._shared: dict[str, tuple[str, str]] = {}  # the text and the first cell of each shared formula
        self._supplied: set[tuple[int, bool]] = (
            set()
        )  # columns with a real result, and whether it is a number

    def add(self, row: int, column: int, cell: Element, formula: Element) -> None:
        """Record the formula of a cell."""
        text = formula.text or ""
        shared_id = formula.get("si") if formula.get("t") == "shared" else None
        if shared_id is not None and text:
            self._shared[shared_id] = text, _address(row, column)
        kind = cell.get("t", "n")
        saved = cell.findtext("v") or (None if kind == "n" else "")
        is_zero = kind == "n" and saved == "0"
        if kind == "inlineStr" or (saved and not is_zero):
            self._supplied.add((column, kind == "n"))
            return
        if is_zero and not self._has_placeholders:
            self._has_placeholders = _gives_text(text)
        array_range = formula.get("ref") if formula.get("t") == "array" else None
        self._doubtful.append(_Formula(row, column, text, saved, shared_id, array_range))

    def uncalculated(self, rows: list[list[str]]) -> Iterator[tuple[int, int, str]]:
        """Yield the row, the column and the replacement of each cell that lacks its formula's result."""
        for formula in filter(self._lacks_result, self._doubtful):
            if formula.array_range:
                yield from _array_cells(formula.array_range, rows)
            yield formula.row, formula.column, Typed.of(NO_VALUE, self._copy(formula))

    def _lacks_result(self, formula: _Formula) -> bool:
        if formula.saved is None:
            return True
        # Where a script has supplied a column's numbers, 0 is one of them. So is "" among texts.
        is_supplied = (formula.column, formula.saved == "0") in self._supplied
        return self._has_placeholders and not is_supplied

    def _copy(self, formula: _Formula) -> object:
        """Return the value with which openpyxl writes a formula."""
        if formula.array_range:
            return ArrayFormula(formula.array_range, f"={formula.text}")
        if formula.text or formula.shared_id not in self._shared:
            return f"={formula.text}"
        text, origin = self._shared[formula.shared_id]
        return Translator(f"={text}", origin).translate_formula(_address(formula.row, formula.column))


def _array_cells(array_range: str, rows: list[list[str]]) -> Iterator[tuple[int, int, str]]:
    """Yield the cells that an array formula fills. Only the first has the formula, so the others get none."""
    left, top, right, bottom = (bound or 1 for bound in range_boundaries(array_range))
    for row in range(top - 1, min(bottom, len(rows))):
        for column in range(left - 1, right):
            yield row, column, Typed.of(NO_VALUE, None)


def _gives_text(formula: str) -> bool:
    """Return True if a formula cannot result in a number, because its last operation makes a text."""
    outermost = ""
    level = 0
    for piece in _BRACKET.split(_QUOTED.sub("", formula)):
        if piece in ("(", "["):
            level += 1
        elif piece in (")", "]"):
            level -= 1
        elif level == 0:
            outermost += piece
    is_call = formula.endswith(")") and bool(_TEXT_FUNCTION.fullmatch(outermost))
    return is_call or "&" in outermost


def _address(row: int, column: int) -> str:
    return f"{get_column_letter(column + 1)}{row + 1}"
