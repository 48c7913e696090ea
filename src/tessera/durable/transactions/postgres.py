"""Ask PostgreSQL whether a statement or a transaction has changed rows."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from importlib import import_module
from typing import Any, Final

from tessera.durable.transactions import sql_text, statements

# A transaction also gets an id by locking rows, so the changed rows are counted. Lower oids are the system's.
_PROGRESS: Final = """
select coalesce(sum(pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid)
    + pg_stat_get_xact_tuples_deleted(oid)), 0)::bigint
from pg_class where oid >= 16384 and relkind = 'r' and relpersistence <> 't'
"""
_HAS_ID: Final = "select backend_xid is not null from pg_stat_activity where pid = {:d}"


def before_statement(dbapi: Any, driver: object, sql: str) -> Callable[[], None]:
    """Prepare for a statement, inside the application's call. Return what to call once it has succeeded.

    Errors must reach the application, which would otherwise commit a failed transaction.
    """
    statements.note_status(driver)
    unproven = [
        listener
        for listener in statements.listeners(driver)
        if not any(write.is_certain for write in listener.writes_on(driver))
    ]
    if not (unproven and _can_measure(dbapi, driver) and _is_worth_measuring(sql)):
        return partial(statements.note_statement, driver, sql)
    ledger = statements.Ledger.of(driver)
    pending = ledger.pending
    (rows_before,) = _row(dbapi, _PROGRESS)
    ledger.pending = pending

    def measure() -> None:
        (rows,) = _row(dbapi, _PROGRESS)
        ledger.pending = pending  # the count replaces what the driver's hook has guessed
        for listener in unproven if rows > rows_before else ():
            listener.add(driver, is_certain=True)

    return measure


def may_have_written(driver: Any) -> bool:
    """Return False if a new connection confirms that a driver's transaction has written and locked no row."""
    with suppress(Exception):  # asyncpg does not reveal its parameters, and a pooler hides the process
        info = driver.info
        module = import_module(type(info).__module__.partition(".")[0])
        parameters = getattr(info, "dsn_parameters", None) or info.get_parameters()
        with closing(
            module.connect(**parameters | {"password": info.password, "connect_timeout": 10})
        ) as own:
            (has_id,) = _row(own, _HAS_ID.format(info.backend_pid))
        return bool(has_id)
    return True


def _can_measure(dbapi: Any, driver: object) -> bool:
    is_pipelined = getattr(getattr(driver, "info", None), "pipeline_status", False)
    return not is_pipelined and (statements.in_transaction(driver) or not dbapi.autocommit)


def _is_worth_measuring(sql: str) -> bool:
    parts = sql_text._split_sql(sql)
    return all(map(sql_text.takes_snapshot, parts)) and any(map(sql_text.may_write, parts))


def _row(dbapi: Any, query: str) -> Any:
    with closing(dbapi.cursor()) as cursor:
        cursor.execute(query)
        row = cursor.fetchone()
    return row.values() if isinstance(row, dict) else row
