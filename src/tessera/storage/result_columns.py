"""Replaces the `*` in a statement's result with the names of its row type's fields.

A `*` would return one more column as soon as a newer version of Tessera added one to the table, and every
running process of this version would fail. A `*` in a subquery is left alone: it does not shape the result.

Why: docs/decisions/backup-and-moving.md#statements-name-their-columns
"""

from __future__ import annotations

import re
from collections.abc import Sequence

_ANY_STAR = re.compile(r"(?:select |distinct |returning |, |\.)\*")
_STRING = re.compile(r"'[^']*'")
_INNERMOST_BRACKETS = re.compile(r"[(\[][^()\[\]]*[)\]]")
_RESULT_LIST = re.compile(r"\b(?:select(?: distinct)?|returning) (.*?)(?=(?<!distinct) from | union |$)")
_STAR = re.compile(r"(?:^|(?<=, ))(\w+\.|)\*")


def name_columns(sql: str, fields: Sequence[str]) -> str:
    """Return `sql` with each `*` of its result replaced by the `fields` that the other columns leave over.

    For the fields a, b and c, `select t.*, 1 as c` becomes `select t.a, t.b, 1 as c`.

    Raises:
        ValueError: A list of result columns has more than one `*`.
    """
    if not _ANY_STAR.search(sql):
        return sql
    results = list(_RESULT_LIST.finditer(_outermost(sql)))
    for result in reversed(results):  # a replacement moves the text that follows it
        columns = result[1]
        offset = result.start(1)
        stars = list(_STAR.finditer(columns))
        if len(stars) > 1:
            raise ValueError(f"a result can have only one *, so name the other columns of: {sql}")
        for star in stars:
            first = columns[: star.start()].count(",")
            end = len(fields) - columns[star.end() :].count(",")
            names = ", ".join(star[1] + field for field in fields[first:end])
            sql = sql[: offset + star.start()] + names + sql[offset + star.end() :]
    return sql


def _outermost(sql: str) -> str:
    """Return `sql` with its strings and everything in brackets masked, without changing its length."""
    sql = _STRING.sub(_mask, sql)
    while _INNERMOST_BRACKETS.search(sql):
        sql = _INNERMOST_BRACKETS.sub(_mask, sql)
    return sql


def _mask(found: re.Match[str]) -> str:
    return "#" * len(found[0])
