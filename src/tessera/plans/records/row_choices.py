"""Rows that may not be meant as tasks: hidden ones, and those that look like totals or units.

Only the user knows. Such a row therefore stops an import until an option says what to do with its kind.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping, Set
from typing import Final

# The options that make a choice, and their values.
HIDDEN: Final = "--hidden-rows"
SUMMARY: Final = "--summary-rows"
SKIP: Final = "skip"
INCLUDE: Final = "include"

NUMBER: Final = re.compile(r"[-+#$€£]? ?\d[\d.,:/' -]*[%$€£]?")  # or a date or time
_TOTAL: Final = re.compile(
    r"(?i)(?:(?:grand |sub-?)?total[es]?|sum|summe|gesamt|average|合計|合计|итого) ?:?"
)
_NO_NUMBER: Final = re.compile(r"(?i)[-\u2013\u2014?]*|#?n/?a|nan|none|null|unknown|tb[cd]")
_SENTENCE: Final = re.compile(r"\w[?!\uff1f]$|\w+ \w+ \w+")
_LABEL_CHARS_MAX: Final = 24  # a longer cell is content
_NUMBERS_SHOWN_MAX: Final = 10


class Unclear(ValueError):
    """A file can be read in a way that only the user can confirm.

    Attributes:
        choices: The options that continue, each by a phrase that says what it does.
    """

    def __init__(self, problem: str, choices: Mapping[str, tuple[str, ...]]) -> None:
        super().__init__(problem)
        self.choices = choices


class RowChoices:
    """Applies the user's choices to the rows of one file."""

    def __init__(self, chosen: Mapping[str, str | None], hidden_rows: Set[int]) -> None:
        """`chosen` has `SKIP`, `INCLUDE` or None for the options `HIDDEN` and `SUMMARY`."""
        self._chosen = chosen
        self._hidden_rows = hidden_rows
        self._skipped: defaultdict[str, list[int]] = defaultdict(list)

    def admits(self, number: int, summary: str | None = None, *, has_task: bool = False) -> bool:
        """Return False if a row is skipped. Raise `Unclear` if it needs a choice.

        Args:
            number: The row's number.
            summary: "totals" or "units", if the row looks like that.
            has_task: An earlier import has added the row, so there is nothing to ask.
        """
        for option in self._options_for(number, summary):
            choice = self._chosen.get(option)
            if choice == SKIP:
                self._skipped[option].append(number)
                return False
            if choice is None and not has_task:
                raise self._question(option, number, summary)
        return True

    def may_ask(self, number: int, summary: str | None = None) -> bool:
        """Return True if a row is of a kind for which the user has made no choice."""
        return any(self._chosen.get(option) is None for option in self._options_for(number, summary))

    def notes(self) -> list[str]:
        """Return a sentence for each kind of row that has been skipped."""
        kinds = {HIDDEN: "Hidden rows", SUMMARY: "Rows of totals or units"}
        return [
            f"{kinds[option]} that were skipped: {_listed(rows)}." for option, rows in self._skipped.items()
        ]

    def _options_for(self, number: int, summary: str | None) -> list[str]:
        options = [HIDDEN] if number in self._hidden_rows else []
        return [*options, SUMMARY] if summary else options

    def _question(self, option: str, number: int, summary: str | None) -> Unclear:
        if option == HIDDEN:
            rows = sorted(row for row in self._hidden_rows if row >= number)
            problem = f"the worksheet has rows that are hidden or filtered out: {_listed(rows)}"
            skip = "To add only the visible rows"
        else:
            problem = f"row {number} looks like a row of {summary}"
            skip = "To leave out rows of totals and units"
        return Unclear(problem, {skip: (option, SKIP), "To add them too": (option, INCLUDE)})


def is_row_of_units(cells: list[str], *, below: list[str]) -> bool:
    """Return True if the first row has only words, such as "kg", where the row below it has numbers."""
    above_numbers = [cell for cell, other in zip(cells, below, strict=False) if NUMBER.fullmatch(other)]
    units = "".join(cell for cell in above_numbers if not _NO_NUMBER.fullmatch(cell))
    has_sentence = any(_SENTENCE.search(cell) for cell in cells)
    return bool(units) and not re.search("[0-9]", units) and _has_only_labels(cells) and not has_sentence


def is_row_of_totals(cells: list[str]) -> bool:
    """Return True if a row starts with a word such as "Total", and has more than that."""
    first, *others = [*filter(None, cells)] or [""]
    return bool(others and _TOTAL.fullmatch(first)) and _has_only_labels(cells)


def _has_only_labels(cells: list[str]) -> bool:
    return all(len(cell) <= _LABEL_CHARS_MAX for cell in cells)


def _listed(numbers: list[int]) -> str:
    shown = ", ".join(map(str, numbers[:_NUMBERS_SHOWN_MAX]))
    rest = len(numbers) - _NUMBERS_SHOWN_MAX
    return f"{shown} and {rest:,} more" if rest > 0 else shown
