"""Divides a migration into steps, so that indexes on existing tables can be built outside a transaction."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

_TOKEN: Final = re.compile(r"""--[^\n]*|'[^']*'|"[^"]*"|(\$\w*\$).*?\1|\w+|.""", re.DOTALL)
_NEW_TABLE: Final = re.compile(r"create (?:table|view) (\w+)")
_NEW_INDEX: Final = re.compile(r"create (?:unique )?index (?P<index>\w+)\s+on (?P<table>\w+)")


class Step(NamedTuple):
    """Statements that commit together, or one statement that builds an index."""

    statements: list[str]
    index_name: str | None  # set if the step builds an index
    is_last: bool  # this step completes its migration


def next_step(script: str, applied: int) -> Step:
    """Return the step that follows the first `applied` statements of a migration."""
    remaining = list(statements_of(script))[applied:]
    for position, statement in enumerate(remaining):
        new = _NEW_INDEX.match(statement)
        if new is None or new["table"] in new_tables(script):
            continue
        if position > 0:
            return Step(remaining[:position], None, is_last=False)
        return Step([statement], new["index"], is_last=len(remaining) == 1)
    return Step(remaining, None, is_last=True)


def new_tables(script: str) -> set[str]:
    """Return the names of the tables and views that a migration creates."""
    return set(_NEW_TABLE.findall(script))


def statements_of(script: str) -> Iterator[str]:
    """Split an SQL script into statements, and remove its comments."""
    statement = ""
    for token in _TOKEN.finditer(script + "\n;"):
        if token[0] == ";":
            if statement.strip():
                yield statement.strip()
            statement = ""
        elif not token[0].startswith("--"):
            statement += token[0]
