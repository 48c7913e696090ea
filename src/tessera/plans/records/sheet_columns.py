"""Find the columns that `--column` names in a sheet, in any letter case."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Final

from tessera.plans.records.tables import Table

_FIELD: Final = re.compile(r'\{([^{}"\n]+)\}')  # not a JSON object


def _columns_named(names: list[str], name: str) -> list[int]:
    """Return the columns with a name. Letter case counts only among columns that differ in nothing else."""
    alike = [index for index, other in enumerate(names) if name and other.casefold() == name.casefold()]
    return [index for index in alike if names[index] == name] or alike


def _normal_name(names: list[str], index: int, case: Callable[[str], str] = str.casefold) -> str:
    """Return a column's name in one letter case, unless that would make it another column's."""
    changed = case(names[index])
    return changed if _columns_named(names, changed) == [index] else names[index]


class Template:
    """The words of `--column`: a column's name, or a text with `{name}` in place of each cell."""

    def __init__(self, words: str, table: Table) -> None:
        """Raise `ValueError` unless each name is that of exactly one column."""
        self._words = words
        self._names = table.names
        used = [words] if _columns_named(table.names, words) else _FIELD.findall(words)
        found = {name: _columns_named(table.names, name) for name in used}
        if set(map(len, found.values())) != {1}:
            raise ValueError(
                "--column needs a column's name, or a template in which each {name} is one column. "
                f"The columns in row {table.header_row} are: {', '.join(map(repr, table.names))}. "
                "If that row is a title, add an empty row below it"
            )
        self._indexes = {name: index for name, (index,) in found.items()}
        self.used = list(dict.fromkeys(self._indexes.values()))

    def filled(self, cells: list[str]) -> str:
        """Return the words of a row's task."""
        return self._with(cells.__getitem__, "{}")

    def spellings(self) -> list[str]:
        """Return the words in their normal form, and in those in which version 0.8 may have got them."""
        cases = (str.casefold, str, str.capitalize, str.title, str.upper)
        forms = (self._with(partial(_normal_name, self._names, case=case), "{{{}}}") for case in cases)
        return list(dict.fromkeys([*forms, self._words]))

    def _with(self, text_of: Callable[[int], str], field_format: str) -> str:
        if self._words in self._indexes:
            return text_of(self._indexes[self._words])
        return _FIELD.sub(lambda field: field_format.format(text_of(self._indexes[field[1]])), self._words)
