"""Notice rows of a spreadsheet that may not be what their position suggests.

These checks only lead to a warning or a question. They never change how a row is read.
"""

from __future__ import annotations

import re
from typing import Final

_NUMBER: Final = re.compile(r"[-+#$€£]? ?\d[\d.,:/' -]*[%$€£]?")  # or a date or time
_YEAR: Final = re.compile(r"(?:19|20)\d\d(?:-\d\d)?")  # a common name for a column
_ADDRESS: Final = re.compile(
    r"\w+://\S+"  # a URL
    r"|[^\s@]+@\S+"  # an email address
    r"|[.~]?/\S+"  # a path
    r"|\S+\.(?:com|org|net|io|pdf|docx?|xlsx?|csv|json|txt|md|html|png|jpe?g|py|js)"  # a host or a file
    r"|[A-Z]+-\d+"  # a ticket's key
)
_TOTAL: Final = re.compile(
    r"(?i)(?:(?:grand |sub-?)?total[es]?|sum|summe|gesamt|average|合計|合计|итого) ?:?"
)
_NAME_WORDS_MAX: Final = 3  # in the header of a single column


def _data_in_header(header: list[str]) -> str | None:
    """Return a cell of the header that looks like data instead of a column's name, or None."""
    for cell in header:
        if _ADDRESS.fullmatch(cell) or (_NUMBER.fullmatch(cell) and not _YEAR.fullmatch(cell)):
            return cell
    is_sentence = len(header) == 1 and len(header[0].split()) > _NAME_WORDS_MAX
    return header[0] if is_sentence else None


def _is_row_of_units(cells: list[str], *, below: list[str]) -> bool:
    """Return True if the first row has only words, such as "kg", where the row below it has numbers."""
    above_numbers = [cell for cell, other in zip(cells, below, strict=False) if _NUMBER.fullmatch(other)]
    return any(above_numbers) and not re.search("[0-9]", "".join(above_numbers))


def _is_row_of_totals(cells: list[str]) -> bool:
    """Return True if a row starts with a word such as "Total"."""
    return bool(_TOTAL.fullmatch(next(filter(None, cells), "")))
