"""Reads a store of an older schema without upgrading it, by treating the tables that it lacks as empty."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from tessera.storage.postgres.migrate import migrations
from tessera.storage.postgres.migration_steps import statements_of

_NEW_TABLE: Final = re.compile(r"create table (?P<name>\w+) \(")
_COLUMN: Final = re.compile(r"[(,]\s*(\w+) (bigint|integer|smallint|text|bytea|double precision)\b")
_CHANGES_NO_RESULT: Final = re.compile(r"(create|create unique|drop) index |alter table \w+ add primary key ")
_WITH: Final = re.compile(r"with (recursive )?")


def missing_tables(version: int) -> dict[str, str] | None:
    """Return an empty query for each table that schema `version` lacks, by the table's name.

    Return None if later migrations also add columns or change rows. Such a store must be upgraded to be read.
    """
    script = "\n".join(text for number, _, text in migrations() if number > version)
    tables = {}
    for statement in statements_of(script):
        if table := _NEW_TABLE.match(statement):
            columns = ", ".join(f"null::{kind} as {name}" for name, kind in _COLUMN.findall(statement))
            tables[table["name"]] = f"select {columns} where false"
        elif not _CHANGES_NO_RESULT.match(statement):
            return None
    return tables


def with_tables(sql: str, tables: Mapping[str, str]) -> str:
    """Return `sql` with a common table expression for each of the `tables` that it mentions."""
    used = ", ".join(f"{name} as ({query})" for name, query in tables.items() if name in sql)
    if not used:
        return sql
    if start := _WITH.match(sql):
        return f"{start[0]}{used}, {sql[start.end() :]}"
    return f"with {used} {sql}"
