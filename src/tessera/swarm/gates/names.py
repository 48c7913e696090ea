"""Find the names that a branch changes in the code under test."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from tessera.swarm.gates.findings import Change

_PROSE: Final = r"(?i)\.(md|rst|txt|adoc|lock)$|(^|/)(changelog|changes|news|readme)$"
_COMMENT: Final = r'(?m)(?:^|\s)(?:#|//) .*|/\*\*[\s\S]*?\*/|"{3}[\s\S]*?"{3}'
_DECLARATION: Final = (
    r"(?m)\b(?:def|class|function|func(?: \(.*?\))?|fn|fun|type|struct|alias|alias_method|use .* as)"
    r" +(?::|self\.)?(\w+)"
    r"|^(?:(?:export|pub|const|let|var|static) )*(?:\w+\.)*(\w+)(?::.*)? = "
    r"|\b(\w+)\([^()\n]*\)(?: throws .*)? *\{"
    r"|^[ \t]+(\w+) = [a-z_]\w*$|\b(\w+): [a-z_]\w*(?:,$| ?\})"  # an alias in a class or an object
)


class Names(NamedTuple):
    """The names in the changed files of the code under test."""

    declared: set[str]  # the functions, types and constants of the old code
    current: set[str]  # all words of the new code
    touched: set[str]  # the words on changed lines

    def is_lost(self, name: str) -> bool:
        """Return True if only the old code has `name`."""
        return name in self.touched and name not in self.current


def names_in(changes: Iterable[Change]) -> Names:
    """Return the names in `changes`, leaving out documentation and comments."""
    names = Names(set(), set(), set())
    for path, *texts in changes:
        if not re.search(_PROSE, path):
            before, after = (re.sub(_COMMENT, "", text) for text in texts)
            names.declared.update(declarations(before))
            names.current.update(words(after))
            names.touched.update(*map(words, {*before.splitlines()} ^ {*after.splitlines()}))
    return names


def declarations(code: str) -> set[str]:
    """Return the names of the functions, types and constants that `code` declares."""
    return {"".join(groups) for groups in re.findall(_DECLARATION, code)}


def words(code: str) -> set[str]:
    """Return the identifiers in `code`, including those in strings."""
    return set(re.findall(r"\b[^\W\d]\w*", code))
