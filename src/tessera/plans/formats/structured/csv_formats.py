"""Read the rows of a CSV export by column name.

Several columns may have the same name, so each name maps to a list of values.
"""

from __future__ import annotations

import csv
import io
import re
import unicodedata
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from tessera.core.documents.csv_rows import SEPARATORS, TITLE_ROWS_MAX, field_name, read_rows
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.plans.model import Item, Place, Plan, Remark

_HEAD_CHARS: Final = 256 << 10
_MARKDOWN: Final = re.compile(r"```|~~~|[-*+] ")
_TABLE_RULE: Final = re.compile(r"[\s|:]*-+[\s:]*\|")
_AMOUNT: Final = re.compile(r"[\d\s.,:%$€£]*")
_TOTAL: Final = re.compile(r"\b(?:sub)?totals?\b", re.IGNORECASE)


class Header(NamedTuple):
    """The row that names the columns."""

    separator: str
    number: int
    names: list[str]  # normalized, such as `issue_key`
    written: list[str]


class Row(NamedTuple):
    """The non-empty cells of a row, by normalized column name."""

    place: Place
    cells: dict[str, list[str]]
    record: dict[str, str]  # by column name as written

    def text(self, *names: str) -> str:
        """Return the first non-empty value in the columns called `names`, or "" if there is none."""
        return next(iter(self.values_of(*names)), "")

    def values_of(self, *names: str) -> list[str]:
        """Return all values in these columns."""
        return [cell for name in names for cell in self.cells.get(name, ())]


def first_lines(text: str) -> list[str]:
    """Return the first lines of `text`, in which to search for the CSV header row."""
    csv.field_size_limit(BRIEF_BYTES_MAX)
    return list(islice(io.StringIO(text[:_HEAD_CHARS], newline=""), 2 * TITLE_ROWS_MAX))


def find_header(text: str, matches: Callable[[set[str]], bool]) -> Header | None:
    """Return the first CSV row whose set of column names satisfies `matches`, or None.

    Returns None for a Markdown table, which would otherwise pass as pipe-separated CSV.
    """
    lines = first_lines(text)
    for separator in SEPARATORS:
        for number, cells in islice(read_rows(lines, separator, strict=False), TITLE_ROWS_MAX):
            names = [*map(_column_name, cells)]
            if matches(set(names)):
                is_markdown = separator == "|" and _TABLE_RULE.match("".join(lines[number : number + 1]))
                return None if is_markdown else Header(separator, number, names, cells)
            if cells and _MARKDOWN.match(cells[0]):
                break
    return None


def rows_below(text: str, file: str, head: Header) -> Iterator[Row]:
    """Yield the non-empty rows below the header. Raise `InvalidRequest` for malformed CSV."""
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=head.separator, strict=True)
    place = Place(file, 1)
    try:
        for number, cells in enumerate(reader, 1):
            if any(cell.strip() for cell in cells[len(head.names) :]) and number > head.number:
                raise InvalidRequest(
                    f"{place}: the row has more cells than the header: "
                    "put quotes around any cell that contains the separator"
                )
            named: dict[str, list[str]] = {}
            for name, cell in zip(head.names, cells, strict=False):
                if cell := cell.strip():
                    named.setdefault(name, []).append(cell.replace("\r\n", "\n").replace("\r", "\n"))
            is_header = [*map(_column_name, cells[:3])] == head.names[
                :3
            ]  # joined exports repeat their header
            if named and number > head.number and not is_header:
                record = {name: cell for name, cell in zip(head.written, cells, strict=False) if cell}
                yield Row(place, named, record)
            place = Place(file, reader.line_num + 1)
    except csv.Error as error:
        raise InvalidRequest(f"{place}: invalid CSV: {error}: check for a missing quote") from None


def warn_of_totals(plan: Plan) -> None:
    """Warn of tasks whose rows have only a label and numbers, like the totals that a spreadsheet adds."""
    items = [item for item in plan.items if item.is_open]
    bare = [item for item in items if _has_only_amounts(item)]
    is_exception = len(bare) == 1 and len(items) > 1
    for item in bare:
        if _TOTAL.search(item.title) or (is_exception and item is items[-1]):
            text = f"{item.label} looks like a row of totals, but becomes a task. Delete it if it is not work"
            plan.remarks.append(Remark(item.place, text, is_warning=True, is_unclear=True))


def _has_only_amounts(item: Item) -> bool:
    """Return True if at most one cell of an item's row is not a number."""
    return sum(not _AMOUNT.fullmatch(str(cell)) for cell in item.record.values()) <= 1


def _column_name(cell: str) -> str:
    return field_name(unicodedata.normalize("NFKC", cell))
