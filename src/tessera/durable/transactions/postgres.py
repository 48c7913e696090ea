"""Find out which statements of a step have left a write uncommitted in PostgreSQL.

Hooks in the drivers report each statement. A step's `Listener` collects its writes, and a connection's
`Ledger` follows them until their transaction ends. Where Django or SQLAlchemy runs a statement, the server's
row counts show whether it has written. Otherwise that is judged from its text.
"""

from __future__ import annotations

import asyncio
import inspect
import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from functools import cache, partial
from importlib import import_module
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

from tessera.durable.transactions.observers import Observer
from tessera.worker import activity
from tessera.worker.stateless_sql import is_stateless

_OPEN_STATUSES: Final = (1, 2, 3)  # of libpq: active, in a transaction, in a failed transaction
_END: Final = re.compile(r"(commit|end|rollback|abort)\b")
# A transaction also gets an id by locking rows, so the changed rows are counted. Lower oids are the system's.
_CHANGED_ROWS: Final = """
select coalesce(sum(pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid)
    + pg_stat_get_xact_tuples_deleted(oid)), 0)::bigint
from pg_class where oid >= 16384 and relkind = 'r' and relpersistence <> 't'
"""
_HAS_ID: Final = "select backend_xid is not null from pg_stat_activity where pid = {:d}"
_COMMENT_OR_STRING: Final = re.compile(r"--[^\n]*|/\*.*?\*/|'[^']*'|(\$\w*\$).*?\1", re.DOTALL)
_WRITE: Final = re.compile(
    r"(with\b.*[()]\s*)?(insert|update|delete|merge)\s|copy\s+[^(\s].*\bfrom\b", re.DOTALL
)
_QUERY: Final = re.compile(r"(select|with|insert|update|delete|merge|call|do|execute)\b")
_DEFINITION: Final = re.compile(r"(create(?!\s+temp)|alter|drop|truncate|refresh)\b")


class Driver(Observer):
    """Observes a connection whose statements are reported from elsewhere."""

    compares_state = False

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    def drivers(self) -> list[object]:
        """Return the connection."""
        return [self._connection]

    def in_transaction(self) -> bool:
        """Return True if a transaction is open, even if it has failed or is running a statement."""
        return in_transaction(self._connection)


class Psycopg2(Driver):
    """Observes only the status, because psycopg2 has no hook."""

    compares_state = True

    async def finish(self) -> bool:
        """Ask the server about an open transaction that can write."""
        may_write = self.in_transaction() and not self._connection.readonly
        return may_write and may_have_written(self._connection)


class Asyncpg(Driver):
    """Observes asyncpg through its query logger."""

    is_async = True
    _has_logged = False

    def start(self) -> None:
        """Add the logger, which asyncpg has had since version 0.29."""
        if hasattr(self._connection, "add_query_logger"):
            self._connection.add_query_logger(self._log)

    async def finish(self) -> bool:
        """Suspect a step that has logged nothing, because the log omits copies and prepared statements."""
        if not self.in_transaction():
            return False
        await asyncio.sleep(0)  # loggers are called in the loop's next iteration
        return not self._has_logged

    def stop(self) -> None:
        """Remove the logger."""
        self._connection.remove_query_logger(self._log)

    def _log(self, record: Any) -> None:
        self._has_logged |= bool(listeners(self._connection))
        _note_statement(self._connection, "" if record.exception else record.query)


class Psycopg(Driver):
    """Observes psycopg through `wait`, which runs every operation under the connection's lock."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        kind: Any = type(connection)
        _wrap_wait(kind)


@cache
def _wrap_wait(kind: Any) -> None:
    original = kind.wait

    def wait(connection: Any, gen: Any, *args: Any, **kwargs: Any) -> Any:
        with _noting(connection, gen):
            return original(connection, gen, *args, **kwargs)

    async def wait_async(connection: Any, gen: Any, *args: Any, **kwargs: Any) -> Any:
        with _noting(connection, gen):
            return await original(connection, gen, *args, **kwargs)

    kind.wait = wait_async if inspect.iscoroutinefunction(original) else wait


@contextmanager
def _noting(connection: Any, operation: Any) -> Iterator[None]:
    is_readable = is_followed(connection) and inspect.isgenerator(operation)
    is_readable = is_readable and "fetch" not in operation.__name__  # a stream waits for every row
    cursor = inspect.getgeneratorlocals(operation).get("self") if is_readable else None
    yield
    if is_readable:
        sql = getattr(getattr(cursor, "_query", None), "query", b"")
        _note_statement(connection, sql.decode(errors="replace"))


_current: Final[ContextVar[tuple[Listener, ...]]] = ContextVar("tessera_listeners", default=())
_running: Final[set[Listener]] = set()
_ledgers: Final[WeakValueDictionary[int, Ledger]] = WeakValueDictionary()  # by the id of the driver


# Following each step's writes


def in_transaction(driver: Any) -> bool:
    """Return True if a driver's connection to PostgreSQL has a transaction. This sends nothing."""
    with suppress(Exception):  # one that has returned to its pool may reject every call
        if hasattr(driver, "is_in_transaction"):
            return bool(driver.is_in_transaction()) and not driver.is_closed()
        return driver.info.transaction_status in _OPEN_STATUSES
    return False


class Write(NamedTuple):
    """A statement of a step. `is_certain` is False if it may be no write, or not the step's."""

    is_open: Callable[[], bool]
    is_certain: bool


class Ledger:
    """The steps' writes in the open transaction of one connection. `pending` has a mark for each."""

    def __init__(self, driver: object) -> None:
        self._driver = driver
        self.pending: frozenset[object] = frozenset()
        self._savepoints: dict[str, frozenset[object]] = {}

    @staticmethod
    def of(driver: object) -> Ledger:
        """Return a connection's ledger, which lives as long as its writes."""
        return _ledgers.setdefault(id(driver), Ledger(driver))

    def add(self) -> Callable[[], bool]:
        """Add a write. Return a function that returns True while it is pending."""
        mark = object()
        self.pending |= {mark}
        return lambda: mark in self.pending and in_transaction(self._driver)

    def follow(self, statement: str) -> None:
        """Drop the writes that a statement of the application has committed or undone."""
        if statement.startswith("savepoint"):
            self._savepoints[statement.split()[-1]] = self.pending
        elif _END.match(statement):
            self.pending &= self._savepoints.get(statement.split()[-1], frozenset())


class Listener:
    """Collects the writes of the step in whose context it is created."""

    def __init__(self, observers: list[Observer]) -> None:
        self._observers = observers
        self._writes: dict[int, list[Write]] = {}
        _current.set((*filter(_running.__contains__, _current.get()), self))
        _running.add(self)

    def close(self) -> None:
        """Stop listening, and let go of the connections."""
        _running.discard(self)
        self._observers = []
        self._writes = {}

    def listens_to(self, driver: object) -> bool:
        """Return True if the step has this connection. Any thread may ask."""
        with suppress(Exception):  # the step's thread may be closing one
            return any(driver in observer.drivers() for observer in self._observers)
        return False

    def writes_on(self, driver: object) -> list[Write]:
        """Return the step's pending writes on a connection."""
        return [write for write in self._writes.get(id(driver), ()) if write.is_open()]

    def add(self, driver: object, *, is_certain: bool) -> None:
        """Note a write, unless an earlier one proves as much."""
        known = self.writes_on(driver)
        if all(is_certain and not write.is_certain for write in known):
            self._writes[id(driver)] = [*known, Write(Ledger.of(driver).add(), is_certain)]


def listeners(driver: object, *, of_any_step: bool = False) -> list[Listener]:
    """Return the listeners to a connection, by default those of the steps that the caller is in."""
    candidates = _running.copy() if of_any_step else _current.get()
    return [listener for listener in candidates if listener.listens_to(driver)]


def is_followed(driver: object) -> bool:
    """Return True if a connection's statements may matter."""
    return bool(_running) or id(driver) in _ledgers


def _note_status(driver: object) -> None:
    """Drop a connection's writes if their transaction has ended."""
    if (ledger := _ledgers.get(id(driver))) and not in_transaction(driver):
        ledger.pending = frozenset()


def _note_statement(driver: object, sql: str) -> None:
    """Judge statements that have succeeded by their text."""
    is_anonymous = activity.current.get() is None  # perhaps a thread that a step has started
    interested = listeners(driver, of_any_step=is_anonymous)
    for statement in _split_sql(sql) if interested or id(driver) in _ledgers else ():
        Ledger.of(driver).follow(statement)
        for listener in interested if _may_write(statement) else ():
            listener.add(driver, is_certain=_is_write(statement) and not is_anonymous)
    _note_status(driver)


# Asking the server


def before_statement(dbapi: Any, driver: object, sql: str) -> Callable[[], None]:
    """Prepare for a statement, inside the application's call. Return what to call once it has succeeded.

    Errors must reach the application, which would otherwise commit a failed transaction.
    """
    _note_status(driver)
    unproven = [
        listener
        for listener in listeners(driver)
        if not any(write.is_certain for write in listener.writes_on(driver))
    ]
    if not (unproven and _can_measure(dbapi, driver) and _is_worth_measuring(sql)):
        return partial(_note_statement, driver, sql)
    ledger = Ledger.of(driver)
    pending = ledger.pending
    (rows_before,) = _row(dbapi, _CHANGED_ROWS)
    ledger.pending = pending

    def measure() -> None:
        (rows,) = _row(dbapi, _CHANGED_ROWS)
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
        ) as second_connection:
            (has_id,) = _row(second_connection, _HAS_ID.format(info.backend_pid))
        return bool(has_id)
    return True


def _can_measure(dbapi: Any, driver: object) -> bool:
    is_pipelined = getattr(getattr(driver, "info", None), "pipeline_status", False)
    return not is_pipelined and (in_transaction(driver) or not dbapi.autocommit)


def _is_worth_measuring(sql: str) -> bool:
    parts = _split_sql(sql)
    return all(map(_takes_snapshot, parts)) and any(map(_may_write, parts))


def _row(dbapi: Any, query: str) -> Any:
    with closing(dbapi.cursor()) as cursor:
        cursor.execute(query)
        row = cursor.fetchone()
    return row.values() if isinstance(row, dict) else row


# Reading a statement's text


def _split_sql(sql: str) -> list[str]:
    """Return the statements in lower case, without comments and strings. The functions below take these."""
    parts = _COMMENT_OR_STRING.sub(" ", sql).lower().split(";")
    return [part.strip() for part in parts if part.strip()]


def _is_write(statement: str) -> bool:
    """Return True if the statement's purpose is to change rows."""
    return bool(_WRITE.match(statement))


def _may_write(statement: str) -> bool:
    """Return True for a write, a change to the schema, or a call of an unknown function."""
    if _is_write(statement) or _DEFINITION.match(statement):
        return True
    return _takes_snapshot(statement) and not is_stateless(statement, "postgresql")


def _takes_snapshot(statement: str) -> bool:
    """Return True if the statement is known to fix its transaction's isolation level and snapshot."""
    return bool(_QUERY.match(statement))
