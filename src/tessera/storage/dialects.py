"""Translates the statements in `statements.sql` for each database.

Statements are written in SQLite's SQL. PostgreSQL also needs to know types, and no rule guesses one, so a
statement states them with the notation below. A list is passed as the text of a JSON array.

    x::bigint               a cast for PostgreSQL only; also `::integer`, `::smallint`, `::text` and `::json`
    x collate "C"           bytewise order, which is SQLite's default
    x in integers(:list)    looks up each item in an index on `x`; also `texts(:list)` and `not in`
    json_each(:list) j      a table of the items. On PostgreSQL, `j.value` is text until it is cast.
    json_rows(:list) j      a table of items that are arrays or objects, for use with `j.value ->> 0`
    cast(x as blob)         the UTF-8 bytes of the text column `x`
    a cross join b on ...   joins in the written order
    given_rows j            the rows of a statement that is marked `-- rows: as arrays`
    server_now              the time that PostgreSQL chose for an optimistic transaction or a prefetched
                            query, and otherwise null

Why: docs/decisions/postgres.md#one-sql-catalogue
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from msgspec import Struct

STRING_OR_COMMENT = r"'[^']*'|--.*"


class Rule(Struct, frozen=True):
    """A substitution of a regular expression in SQL."""

    keyword: str  # part of every match. Most commands never need to compile the pattern.
    pattern: str
    replacement: str

    def apply(self, sql: str) -> str:
        """Replace each match that does not start in a string or a comment."""
        if self.keyword not in sql:
            return sql
        return re.sub(
            f"{self.pattern}|(?P<skipped>{STRING_OR_COMMENT})",
            lambda found: found["skipped"] or found.expand(self.replacement),
            sql,
        )


class Dialect(Struct, frozen=True):
    """How to translate a statement for one database."""

    name: str | None  # suffix of the dialect's override and lock files
    place: str  # prefix of a numbered placeholder
    rules: tuple[Rule, ...] = ()


def translate(sql: str, rules: Iterable[Rule]) -> str:
    """Apply `rules` to `sql`, in order."""
    for rule in rules:
        sql = rule.apply(sql)
    return sql


def words(old: str, new: str) -> Rule:
    """Return a rule that replaces whole words."""
    return Rule(old, rf"\b{old}\b", new)


_SQLITE_AND_D1 = (
    Rule("::", r"::(?:bigint|integer|smallint|text|json)\b", ""),
    Rule("collate", r' collate "C"', ""),
    Rule("integers(", r"\bin integers\((:\w+)\)", r"in (select value from json_each(\1))"),
    Rule("texts(", r"\bin texts\((:\w+)\)", r"in (select value from json_each(\1))"),
    words("json_rows", "json_each"),
    words("server_now", "null"),
)
# A write that runs once per row needs no `given_rows` table.
_ONE_ROW = words("given_rows j cross join ", "")
SQLITE = Dialect(None, "?", (*_SQLITE_AND_D1, _ONE_ROW))
# D1 is SQLite behind a JSON API. Multi-row writes receive their rows as one JSON array.
D1 = Dialect("d1", "?", (*_SQLITE_AND_D1, words("given_rows", "json_each(?)")))

_ITEMS = r"json_array_elements_text(cast(\g<list> as json))"
_LIST = r"\((?P<list>:\w+|\w+\.\w+)\)"  # a parameter or a column
_ARGUMENTS = r"(\((?:[^()]|\([^()]*\))*\))"  # with at most one level of nested calls
POSTGRES = Dialect(
    "postgres",
    "$",
    (
        # An array becomes a condition of the index scan, whereas `in (select ...)` is planned as a join.
        Rule("integers(", rf"\bnot in integers{_LIST}", f"<> all(array(select {_ITEMS}::bigint))"),
        Rule("integers(", rf"\bin integers{_LIST}", f"= any(array(select {_ITEMS}::bigint))"),
        Rule("texts(", rf"\bnot in texts{_LIST}", f"<> all(array(select {_ITEMS}))"),
        Rule("texts(", rf"\bin texts{_LIST}", f"= any(array(select {_ITEMS}))"),
        Rule("json_each", rf"\bselect value(::\w+|) from json_each{_LIST}", rf"select {_ITEMS}\1"),
        Rule("json_each", rf"\bjson_each{_LIST} (\w+)", rf"{_ITEMS} \2 (value)"),
        Rule("json_rows", rf"\bjson_rows{_LIST} (\w+)", r"json_array_elements(cast(\1 as json)) \2 (value)"),
        Rule("json_group_array", rf"\bjson_group_array{_ARGUMENTS}", r"coalesce(json_agg\1, '[]')::text"),
        words("json_array", "json_build_array"),
        Rule("as blob", r"\blength\(cast\(([\w.]+) as blob\)\)", r"octet_length(\1)"),
        Rule("as blob", r"\bcast\(([\w.]+) as blob\)", r"convert_to(\1, 'UTF8')"),
        Rule("unhex", r"\bunhex\(([^()]+)\)", r"decode(\1, 'hex')"),
        Rule("indexed by", r" indexed by \w+", ""),
        _ONE_ROW,
        # Connections are configured so that a plain `join` keeps the written order.
        words("cross join", "join"),
        words("char", "chr"),
        words("instr", "strpos"),
        words("server_now", "nullif(current_setting('tessera.now', true), '')::bigint"),
    ),
)
