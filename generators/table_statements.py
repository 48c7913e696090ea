"""Generates the statements that count and delete rows, from the declarations of the tables."""

# ruff: noqa: S608 - the statements contain only names and conditions from the source

from __future__ import annotations

from pathlib import Path

from generators.writing import PACKAGE
from tessera.storage.tables.declarations import TABLES, Counted, Exported, Table
from tessera.storage.transfer_tables import tables

HEADER = "-- Generated from `declarations.py` by `make generate`. Do not edit.\n"


def files() -> dict[Path, str]:
    """Return the statements of the package `storage/tables`."""
    keys = {table.name: ", ".join(table.key) for table in tables()}
    of_tasks = [(table.name, _of_tasks(table, column)) for table in TABLES for column in table.with_task]
    of_queue = [(table.name, table.with_queue) for table in TABLES if table.with_queue]
    omitted_first = sorted(TABLES, key=lambda table: isinstance(table.export, Exported))
    counted = [(table.name, table.counted) for table in omitted_first if table.counted]
    statements = [
        _count("rows_of_tasks", "Count the rows of the tasks in `serials` (a JSON array).", of_tasks),
        *(_remove(name, rows) for name, rows in of_tasks),
        _count("queue_contents", "Count the rows that belong to a queue.", of_queue),
        *(_clear(name, keys[name], rows) for name, rows in of_queue),
        _count("not_exported", "Count the data that an export of selected queues omits.", counted),
    ]
    return {PACKAGE / "storage/tables/statements.sql": "\n".join([HEADER, *statements])}


def _of_tasks(table: Table, column: str) -> Counted:
    """Return the rows that one column selects. With `or`, PostgreSQL may read the whole table."""
    name = table.name if column == "serial" else f"{table.name}_by_{column}"
    return Counted(name, f"{column} in integers(:serials)")


def _count(statement: str, description: str, counted: list[tuple[str, Counted]]) -> str:
    """Return a query for the numbers that are not zero. It is no `union`, which D1 limits to five terms."""
    counts = ",\n".join(
        f"  ('{rows.name}', (select count(*) from {_source(table, rows)}))" for table, rows in counted
    )
    return f"""\
-- name: {statement}
-- row: RowCount
-- {description}
select column1 as name, column2 as number from (values
{counts}
) v where column2 > 0;
"""


def _remove(table: str, rows: Counted) -> str:
    return f"""\
-- name: remove_{rows.name}
-- Delete the rows of the tasks in `serials` (a JSON array).
delete from {_source(table, rows)};
"""


def _clear(table: str, key: str, rows: Counted) -> str:
    return f"""\
-- name: clear_{rows.name}
-- Delete a page of a queue's rows.
delete from {table} where ({key}) in (
  select {key} from {_source(table, rows)} limit :limit);
"""


def _source(table: str, rows: Counted) -> str:
    return f"{table} where {rows.condition}" if rows.condition else table
