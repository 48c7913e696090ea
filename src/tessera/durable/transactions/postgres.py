"""Ask PostgreSQL whether a statement has changed rows, and how an earlier transaction has ended."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any, Final

from tessera.durable.transactions import sql_text, statements

# A transaction also gets an id by locking rows, so the changed rows are counted. Lower oids are the system's.
_PROGRESS: Final = """
select hashtext(current_database()) || ':' || txid_current_if_assigned(),
  coalesce(sum(pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid)
    + pg_stat_get_xact_tuples_deleted(oid)), 0)::bigint
from pg_class where oid >= 16384 and relkind = 'r' and relpersistence <> 't'
"""
_OUTCOME: Final = "select (select txid_status({1:d}) where hashtext(current_database()) = {0:d})"


def before_statement(dbapi: Any, driver: object, sql: str) -> Callable[[], None]:
    """Prepare for a statement, inside the application's call. Return what to call once it has succeeded.

    Errors must reach the application, which would otherwise commit a failed transaction.
    """
    statements.note_status(driver)
    unproven = [
        listener
        for listener in statements.listeners(driver)
        if not any(write.transaction for write in listener.writes_on(driver))
    ]
    if not (unproven and _can_measure(dbapi, driver) and _is_worth_measuring(sql)):
        return partial(statements.note, driver, sql)
    ledger = statements.Ledger.of(driver)
    pending = ledger.pending
    _, rows_before = _row(dbapi, _PROGRESS)
    ledger.pending = pending

    def measure() -> None:
        transaction, rows = _row(dbapi, _PROGRESS)
        ledger.pending = pending  # the count replaces what the driver's hook has guessed
        for listener in unproven if transaction and rows > rows_before else ():
            listener.add(driver, is_certain=True, transaction=transaction)

    return measure


def was_aborted(own_connection: Any, transaction: str) -> bool:
    """Return True if a transaction belongs to this database, and was rolled back. Close the connection."""
    with closing(own_connection):
        (outcome,) = _row(own_connection, _OUTCOME.format(*map(int, transaction.split(":"))))
    return bool(outcome == "aborted")


def _can_measure(dbapi: Any, driver: object) -> bool:
    is_pipelined = getattr(getattr(driver, "info", None), "pipeline_status", False)
    return not is_pipelined and (statements.in_transaction(driver) or not dbapi.autocommit)


def _is_worth_measuring(sql: str) -> bool:
    parts = sql_text.split(sql)
    return all(map(sql_text.takes_snapshot, parts)) and any(map(sql_text.may_write, parts))


def _row(dbapi: Any, query: str) -> Any:
    with closing(dbapi.cursor()) as cursor:
        cursor.execute(query)
        row = cursor.fetchone()
    return row.values() if isinstance(row, dict) else row
