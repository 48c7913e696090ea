"""Sends many prepared statements to PostgreSQL in one round trip.

This uses libpq's pipeline mode without psycopg's cursors. A statement then costs a few µs instead of about
100 µs. `send()` starts the queued statements without waiting, so that the client can keep working.

Each message ends with a pipeline sync point, so that the server counts the connection as idle. If the
client then freezes, the server's idle-transaction timeout frees the client's locks.
"""

from __future__ import annotations

import select
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final

import psycopg
from psycopg.adapt import Transformer
from psycopg.errors import error_from_result
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult

from tessera.core.errors import Unavailable
from tessera.core.limits import CONNECT_SECONDS_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.storage.postgres.connection import ENGINE, POLL_SECONDS, Connection
from tessera.storage.postgres.prepared import Prepared
from tessera.storage.sqlite.migrate import UPGRADED

_GOOD = (ExecStatus.TUPLES_OK, ExecStatus.COMMAND_OK)
_CONFIGURE = Prepared(ENGINE["configure"])
_EXPIRE_PLANS = ENGINE["expire_plans"]
UNCHECKED_SECONDS_MAX: Final = 1  # for growth that other connections cause
UNCHECKED_ROWS_MAX: Final = 2_000  # for growth that this connection causes, even within one transaction


class PendingResult:
    """A queued statement. Its result is available after the next `flush`."""

    __slots__ = ("has_rows", "is_skipped", "rows", "statement")

    def __init__(self, statement: Prepared) -> None:
        self.statement = statement
        self.rows: list[Any] = []
        self.has_rows = False  # even if the statement has no row type
        self.is_skipped = False  # an earlier statement failed

    def only(self) -> Any:
        """Return the only row."""
        (row,) = self.rows
        return row


class Pipeline:
    """A connection in pipeline mode. Not thread-safe."""

    def __init__(self, connection: Connection, runtime: Runtime) -> None:
        self.connection = connection
        self._plan_expiry = PlanExpiry(runtime)
        self._pg = connection.pgconn
        self._pg.enter_pipeline_mode()
        self._transformer = Transformer.from_context(connection)
        self._incoming = select.poll()
        self._incoming.register(self._pg.socket, select.POLLIN)
        self._prepared: set[str] = set()
        self._commands: deque[Callable[[], None]] = deque()
        # Pending results, the names of preparations and plan checks, and None for each sync point.
        self._expected: list[PendingResult | str | None] = []
        self._sent = 0  # how many of these have been sent
        self._is_configured = False  # the next statement's transaction has its local settings

    @property
    def is_quiet(self) -> bool:
        """False if the server has sent something unasked, as it does when it ends the session."""
        return not self._incoming.poll(0)

    def enqueue(self, statement: Prepared, params: tuple[object, ...] = ()) -> PendingResult:
        """Queue a statement for the next round trip."""
        values, formats = _encoded(params)
        if configuration := self.connection.local_configuration:
            self._configure(statement, configuration)
        if self.connection.is_pooled:
            sql = self.connection.scoped(statement.text)
            return self._expect(statement, partial(self._pg.send_query_params, sql, values, None, formats))
        if self._plan_expiry.is_due_before(statement, params):  # the check takes no additional round trip
            self._commands.append(partial(self._pg.send_query_params, _EXPIRE_PLANS.text.encode(), None))
            self._expected.append(_EXPIRE_PLANS.name)
        key = self.connection.plan_prefix + statement.name
        name = key.encode()
        if key not in self._prepared:
            self._prepared.add(key)
            self._commands.append(
                partial(self._pg.send_prepare, name, self.connection.scoped(statement.text))
            )
            self._expected.append(key)
        return self._expect(statement, partial(self._pg.send_query_prepared, name, values, formats))

    def _configure(self, statement: Prepared, configuration: dict[str, object]) -> None:
        """Queue local settings if `statement` is the first of its transaction.

        Statements outside `begin` and `commit` share an implicit transaction until the round trip ends.
        """
        if statement.name in ("begin", "begin_snapshot", "commit", "rollback"):
            self._is_configured = False
        elif not self._is_configured:
            self._is_configured = True
            self.enqueue(_CONFIGURE, _CONFIGURE.bind(configuration))

    def _expect(self, statement: Prepared, command: Callable[[], None]) -> PendingResult:
        self._commands.append(command)
        queued = PendingResult(statement)
        self._expected.append(queued)
        return queued

    def send(self) -> None:
        """Send the queued statements without waiting. The next `flush` collects their results.

        Outside `begin` and `commit`, this ends the statements' implicit transaction.
        """
        self._commands.append(self._pg.pipeline_sync)  # whatever does not fit in the socket is sent later
        self._expected.append(None)
        try:
            while self._commands:  # libpq buffers them, so that they need only one system call
                self._commands.popleft()()
            self._sent = len(self._expected)
        except BaseException:
            self.connection.close()
            raise

    def flush(self) -> None:
        """Send the queued statements and wait for all results.

        If a statement fails, raise its error. The server skips the statements that follow the failed one.
        """
        if not self._expected:
            return
        error: Exception | None = None
        try:
            self.send()
            self._finish_sending()
            for entry in self._expected:
                results = self._next_results()
                if entry is not None:
                    error = self._take(entry, results[-1], error)
        except BaseException as failure:  # unread results could be mistaken for those of later statements
            with closing(self.connection), suppress(psycopg.Error):
                if isinstance(failure, KeyboardInterrupt | SystemExit):  # free the statement's locks
                    self.connection.cancel_safe(timeout=CONNECT_SECONDS_MAX)
            raise
        finally:
            self._commands.clear()
            self._expected = []
            self._sent = 0
            self.connection.end_round_trip()
        if not self.connection.in_transaction:  # local settings end with their transaction
            self._is_configured = False
        if self.connection.became_read_only or isinstance(error, psycopg.errors.ReadOnlySqlTransaction):
            self.connection.close()  # a new connection finds the primary
            error = error or psycopg.OperationalError("the server no longer accepts writes")
        if error is not None:
            raise error

    def forget(self) -> None:
        """Drop the unsent statements, and discard the results of the statements already sent."""
        self._prepared -= {entry for entry in self._expected[self._sent :] if isinstance(entry, str)}
        del self._expected[self._sent :]
        self._is_configured = False
        self._commands.clear()
        if not self.connection.closed:
            with suppress(psycopg.Error):
                self.flush()

    def run(self, statement: Prepared, params: tuple[object, ...] = ()) -> PendingResult:
        """Run a statement, after any queued ones, and return its result."""
        queued = self.enqueue(statement, params)
        self.flush()
        return queued

    def _finish_sending(self) -> None:
        while self._pg.flush():
            either = select.poll()
            either.register(self._pg.socket, select.POLLIN | select.POLLOUT)
            self._receive(either)

    def _next_results(self) -> list[PGresult]:
        """Wait for the results of one command. Each command but the sync point ends with None."""
        results: list[PGresult] = []
        while not results or results[-1].status != ExecStatus.PIPELINE_SYNC:
            try:
                while self._pg.is_busy():
                    self._receive(self._incoming)
            except psycopg.OperationalError:
                if self.connection.closed and results and results[-1].status == ExecStatus.FATAL_ERROR:
                    break  # the server reported why it ended the session
                raise
            result = self._pg.get_result()
            if result is None:
                break
            results.append(result)
        return results

    def _receive(self, socket: select.poll) -> None:
        """Wait briefly for the socket, and pass any input to libpq."""
        self.connection.record_poll(bool(socket.poll(POLL_SECONDS * 1_000)), POLL_SECONDS)
        self._pg.consume_input()

    def _take(
        self, entry: PendingResult | str, result: PGresult, error: Exception | None
    ) -> Exception | None:
        """Store a command's result in `entry`. Return the round trip's first error so far, or None."""
        if result.status not in _GOOD:
            if isinstance(entry, str):
                self._prepared.discard(entry)
            else:  # without an SQLSTATE, the error is libpq's, and the server may have continued
                entry.is_skipped = isinstance(error, psycopg.Error) and error.sqlstate is not None
            if error is None and result.status == ExecStatus.FATAL_ERROR:
                error = error_from_result(result, encoding="utf-8")
        elif isinstance(entry, PendingResult) and result.ntuples:
            entry.has_rows = True
            if not entry.statement.columns:
                return error
            if result.nfields != entry.statement.columns:
                error = error or Unavailable(UPGRADED, definite=True, permanent=True)
            else:
                self._transformer.set_pgresult(result)
                entry.rows = self._transformer.load_rows(0, result.ntuples, entry.statement.make)
        return error


class PlanExpiry:
    """Tracks the time that has passed, and the rows that a connection has sent, since its last check.

    A plan that was made while a table had a few rows may scan that table. PostgreSQL keeps the plan until the
    table is analyzed again, however much it grows. The statement `expire_plans` discards a session's plans
    once a table has grown eightfold, but costs too much to run in every transaction.

    Why: docs/decisions/postgres.md#plans-expire-as-tables-grow
    """

    def __init__(self, runtime: Runtime) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._checked_us = self._elapsed_us()
        self._rows = 0
        self._in_transaction = False

    def is_due_before(self, statement: Prepared, params: tuple[object, ...]) -> bool:
        """Count a statement. Return True if a check must precede it, within its transaction."""
        if statement.name in ("begin", "begin_snapshot", "commit", "rollback"):
            self._in_transaction = statement.name.startswith("begin")
            return False
        if not self._in_transaction:
            return False
        rows = _rows_in(statement, params) if statement.takes_lists else 0
        now_us = self._elapsed_us()
        self._rows += rows
        is_recent = now_us - self._checked_us < UNCHECKED_SECONDS_MAX * SECOND_US
        if is_recent and self._rows < UNCHECKED_ROWS_MAX:
            return False
        self._checked_us = now_us
        self._rows = rows  # the check does not see what this statement writes
        return True


def _rows_in(statement: Prepared, params: tuple[object, ...]) -> int:
    """Estimate the length of a statement's lists. Commas within items only bring the next check forward."""
    commas = [param.count(",") for param in params if isinstance(param, str) and param.startswith(("{", "["))]
    if statement.as_rows:  # all its arrays have the same length
        return min(commas, default=0)
    return max(commas, default=0)


def _encoded(params: tuple[object, ...]) -> tuple[list[bytes | None], list[int] | None]:
    """Encode parameters for libpq: bytes in binary, and other values as text with inferred types."""
    values: list[bytes | None] = []
    formats: list[int] | None = None
    for index, param in enumerate(params):
        if param is None:
            values.append(None)
        elif isinstance(param, str):
            if "\0" in param:
                raise psycopg.DataError("PostgreSQL text fields cannot contain NUL (0x00) bytes")
            values.append(param.encode())
        elif isinstance(param, int):
            values.append(b"%d" % param)
        elif isinstance(param, float):
            values.append(str(param).encode())
        else:
            assert isinstance(param, bytes | bytearray | memoryview), type(param).__name__
            values.append(bytes(param))
            formats = formats or [0] * len(params)
            formats[index] = 1
    return values, formats
