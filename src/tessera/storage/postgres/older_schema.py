"""Reads a store of an older schema without upgrading it, by imitating its missing tables and columns."""

# ruff: noqa: S608 - the queries contain only names from the migrations and the server

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from tessera.storage.postgres.migrate import migrations
from tessera.storage.postgres.migration_steps import statements_of

_NEW_TABLE: Final = re.compile(r"create table (?P<name>\w+) \(")
_TYPE: Final = "bigint|integer|smallint|text|bytea|double precision|tsvector"
_COLUMN: Final = re.compile(rf"[(,]\s*(\w+) ({_TYPE})\b")
_NEW_COLUMN: Final = re.compile(
    rf'alter table (\w+) add column (\w+) ({_TYPE})(?: collate "C")?(?: not null)?'
    r"(?: default (-?[\d.]+|'\w*'))?"
)
_CHANGES_NO_RESULT: Final = re.compile(
    r"(create|create unique|drop) index |alter table \w+ add primary key "
    r"|create trigger |create function \w+\(\) returns trigger "
)
_REPLACED_VIEW: Final = re.compile(r"drop view (\w+);\s*create view \1 as\s[^;]*;")
_WITH: Final = re.compile(r"with (recursive )?")


def missing_tables(version: int, schema: str) -> dict[str, str] | None:
    """Return a query in place of each table that a store lacks, wholly or in part, by the table's name.

    A missing table is empty, a missing column has its default value, and a view keeps its definition. Return
    None if the migrations after `version` do more, such as changing rows. That needs an upgrade.
    """
    script = "\n".join(text for number, _, text in migrations() if number > version)
    tables: dict[str, str] = {}
    for statement in statements_of(_REPLACED_VIEW.sub("", script)):
        if table := _NEW_TABLE.match(statement):
            columns = ", ".join(f"null::{kind} as {name}" for name, kind in _COLUMN.findall(statement))
            tables[table["name"]] = f"select {columns} where false"
        elif column := _NEW_COLUMN.fullmatch(statement):
            name, added, kind, default = column.groups()
            source = f"({tables[name]}) earlier" if name in tables else f"{schema}.{name}"
            tables[name] = f"select *, cast({default or 'null'} as {kind}) as {added} from {source}"
        elif not _CHANGES_NO_RESULT.match(statement):
            return None
    return tables


def with_tables(sql: str, tables: Mapping[str, str]) -> str:
    """Return `sql` with a common table expression for each of the `tables` that it mentions."""
    used = ", ".join(f"{name} as not materialized ({query})" for name, query in tables.items() if name in sql)
    if not used:
        return sql
    if start := _WITH.match(sql):
        return f"{start[0]}{used}, {sql[start.end() :]}"
    return f"with {used} {sql}"
