"""A worksheet as rows of text, and the text that stands for a number or a date."""

from __future__ import annotations

import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any, Final, NamedTuple

from tessera.plans.records import csv_text

ROWS_MAX: Final = 1_048_576  # Excel's own limit
NO_VALUE: Final = "#UNCALCULATED!"  # stands for a formula that was saved without its result
HOW_TO_CALCULATE: Final = (
    "open the file in a spreadsheet program, recalculate it (Ctrl+Alt+F9 in Excel, Ctrl+Shift+F9 in "
    "LibreOffice), and save it. Or let your script write values instead of formulas"
)
_DIGIT_GROUPS: Final = re.compile(r"0+(?:[- ]0+)*")  # number formats for ids and postal codes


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
    """A worksheet's rows up to its last filled one. All have the same length.

    Attributes:
        hidden_rows: The numbers, from 1, of the filled rows that are hidden or filtered out.
    """

    name: str
    rows: list[list[str]]
    hidden_rows: frozenset[int]

    def lines(self) -> Iterator[str]:
        """Yield the rows as comma-separated lines."""
        return map(csv_text.line, self.rows)


def number_text(number: Decimal, number_format: str) -> str:
    """Write a number in the same way for every locale. Of its format, only zeros and percent signs count."""
    if number_format == "General":
        return f"{number:f}"
    pattern = re.sub(r'[\\"]', "", number_format)
    if _DIGIT_GROUPS.fullmatch(pattern) and number >= 0 and number == int(number):
        digits = str(int(number)).zfill(pattern.count("0"))
        rest = iter(reversed(digits))
        grouped = [next(rest) if sign == "0" else sign for sign in reversed(pattern)]
        return "".join([*grouped, *rest])[::-1]
    return f"{number.scaleb(2):f}%" if re.search(r"[0#] ?%", number_format) else f"{number:f}"
