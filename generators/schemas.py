"""Generates `schema.sql` and `schema_postgres.sql` by merging the migrations.

An added column moves into its table, and an index follows its table. Dropped objects are omitted, and so are
updates of existing data. A comment stays with the statement directly below or beside it.
Tests compare a store that is created from each file with one that has run every migration.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from textwrap import indent

from tessera.storage.postgres import migrate as postgres
from tessera.storage.sqlite import migrate as sqlite

SQLITE_HEADER = """\
-- Version {version} of the SQLite and D1 schema. Do not edit: add a migration, and run `make generate`.
-- Times are integer microseconds since the Unix epoch. States, effects, wait reasons and event types are
-- indexes into the tuples in states.py and names.py. A task's `serial` is internal, unlike its `task_id`.
"""
POSTGRES_HEADER = """\
-- Version {version} of the PostgreSQL schema. Do not edit: add a migration, and run `make generate`.
-- Tables and columns match `schema.sql`, which explains more of them, except where noted.
-- There are no foreign keys: operations check references, and `tessera verify` audits them.
"""
_STATEMENT = re.compile(
    r"""(?P<above>(?:^--.*\n)*)
        (?P<sql>\w(?:--.*|'[^']*'|\$\$(?s:.*?)\$\$|[ ]begin\n(?s:.*?)\nend|[^;])*+);?
        (?P<beside>[ ]+--.*|)
      | --.*  # a comment that belongs to no statement""",
    re.MULTILINE | re.VERBOSE,
)
_CREATE = re.compile(r"create (?:unique |virtual )?\w+ ([\w.]+)")
_DROP = re.compile(r"drop \w+ ([\w.]+)")
_ADD_COLUMN = re.compile(r"alter table (\w+)\s+add column (.*)", re.DOTALL)
_TABLE = re.compile(r"(?:create (?:unique )?index \w+\s+on|alter table) (\w+)")
_INSERT_VALUES = re.compile(r"insert into (\w+)\s+(?:\([^)]*\)\s+)?values\b")
_END_OF_COLUMNS = re.compile(
    r"""(?P<comma>,?)(?P<beside>[ ]+--.*|)
        (?=(?:\n[ ]*--.*)*\n(?:\)|[ ]{2}(?:primary[ ]key|foreign[ ]key|unique|check|constraint)\b))""",
    re.VERBOSE,
)


@dataclass
class Statement:
    """An SQL statement, with the comments above and beside it."""

    above: str
    sql: str
    beside: str

    @property
    def creates(self) -> str | None:
        """The name of the table, index, view or function that the statement creates."""
        found = _CREATE.match(self.sql)
        return found[1] if found else None

    @property
    def section(self) -> str | None:
        """The name of the table, view or function that the statement helps to define."""
        found = _TABLE.match(self.sql)
        return found[1] if found else self.creates


def files() -> dict[Path, str]:
    """Return the content of both schema files."""
    return {
        sqlite.SCHEMA: _schema(SQLITE_HEADER, sqlite.migrations()),
        postgres.SCHEMA: _schema(POSTGRES_HEADER, postgres.migrations()),
    }


def merge(scripts: list[str]) -> str:
    """Return one script that has the effect of all `scripts` on an empty database."""
    definitions: list[Statement] = []
    writes: list[Statement] = []
    for statement in _statements(scripts):
        if dropped := _DROP.match(statement.sql):
            definitions = [each for each in definitions if dropped[1] not in (each.creates, each.section)]
        elif added := _ADD_COLUMN.match(statement.sql):
            _add_column(definitions, added[1], Statement(statement.above, added[2], statement.beside))
        elif statement.section:
            definitions.append(statement)
        elif _affects_a_new_store(statement, writes):
            writes.append(statement)

    sections: dict[str | None, str] = {}
    for each in definitions + writes:
        sections[each.section] = sections.get(each.section, "") + f"{each.above}{each.sql};{each.beside}\n"
    return "\n".join(sections.values())


def _schema(header: str, migrations: list[sqlite.Migration]) -> str:
    return header.format(version=migrations[-1][0]) + "\n" + merge([text for _, _, text in migrations])


def _statements(scripts: list[str]) -> Iterator[Statement]:
    for script in scripts:
        for found in _STATEMENT.finditer(script):
            if found["sql"]:
                yield Statement(**found.groupdict())


def _add_column(definitions: list[Statement], name: str, column: Statement) -> None:
    """Insert `column` into the definition of the table `name`, before the table's constraints."""
    table = next((each for each in definitions if each.creates == name), None)
    end = _END_OF_COLUMNS.search(table.sql) if table else None
    if table is None or end is None:
        raise ValueError(f"cannot add a column to {name}: create that table first, with one column per line")
    lines = indent(f"{column.above}{column.sql}{end['comma']}{column.beside}", "  ")
    table.sql = f"{table.sql[: end.start()]},{end['beside']}\n{lines}{table.sql[end.end() :]}"


def _affects_a_new_store(statement: Statement, earlier_writes: list[Statement]) -> bool:
    """Return False for a statement that only copies or changes the rows of tables that are still empty."""
    if _INSERT_VALUES.match(statement.sql) or not statement.sql.startswith(("insert", "update")):
        return True
    filled = {name for each in earlier_writes for name in re.findall(r"insert into (\w+)", each.sql)}
    return not filled.isdisjoint(re.findall(r"\w+", statement.sql))
