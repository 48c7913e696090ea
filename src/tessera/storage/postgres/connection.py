"""Opens and configures PostgreSQL connections, and maps database errors to Tessera errors.

A *pooler* is a proxy such as PgBouncer. A server is *silent* while it sends nothing in response to a request.
An error is `definite` if the failed operation is known to have changed nothing.

Why: docs/decisions/postgres.md#pooled-connections-keep-no-session-state
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from typing import Any, Final, cast

import msgspec
import psycopg
from psycopg import errors, pq
from psycopg.conninfo import make_conninfo
from psycopg.types.numeric import Int8Dumper

from tessera.core.errors import InvalidRequest, TesseraError, Unavailable
from tessera.core.limits import (
    CONNECT_SECONDS_MAX,
    IDLE_WRITE_SECONDS_MAX,
    SILENCE_SECONDS_MAX,
    STATEMENT_SECONDS_MAX,
)
from tessera.core.loggers import get_logger
from tessera.storage import catalogue, dialects
from tessera.storage.port import LostRace
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.prepared import Prepared
from tessera.storage.postgres.rows import Session
from tessera.storage.sqlite.migrate import UPGRADED

PROBE_SECONDS_MAX: Final = 2  # timeout for checking a silent connection; less than IDLE_WRITE_SECONDS_MAX
IN_TRANSIT_SECONDS_MAX: Final = 1  # how long a response may take to arrive once the database is idle
QUERY_STATEMENT_SECONDS_MAX: Final = 600  # timeout for one read-only statement; `verify` scans whole tables
LOCK_SECONDS_MAX: Final = 8  # how long a statement waits for a row lock
# Timeout for an idle read-only transaction, which may compute between statements.
IDLE_QUERY_SECONDS_MAX: Final = 120

log = get_logger("tessera.storage")

VERSION_LEAST: Final = 150_000
ENCODING: Final = "UTF8"  # other database encodings cannot store every character
ENGINE: Final = catalogue.load(("storage/postgres", "storage/postgres/locks"), dialects.POSTGRES)

POLL_SECONDS: Final = 0.1  # how often a waiting thread checks for a timeout
ADVISORY_CLASS: Final = 0x54455353  # "TESS": the default class of a store's advisory locks
# Planner settings for write connections. They keep the plans that the statements were written for, whatever
# the statistics say: joins in written order, index scans, and one generic plan per statement.
PLANS: Final[dict[str, str]] = {
    "join_collapse_limit": "1",
    "from_collapse_limit": "1",
    "enable_seqscan": "off",
    "enable_bitmapscan": "off",
    "enable_hashjoin": "off",
    "enable_mergejoin": "off",
    "plan_cache_mode": "force_generic_plan",
    "jit": "off",
}
# Every connection has the settings for writes, whose plans must not depend on statistics. Timeouts are in ms.
SESSION: Final = {
    "lock_timeout": f"{LOCK_SECONDS_MAX * 1_000}",
    "default_transaction_isolation": "read committed",
    **PLANS,
    "statement_timeout": f"{STATEMENT_SECONDS_MAX * 1_000}",
    # Limit how long a stalled process can hold locks.
    "idle_in_transaction_session_timeout": f"{IDLE_WRITE_SECONDS_MAX * 1_000}",
}
# What a read transaction overrides, since it may be long and scan whole tables. None is the server's default.
READ_SETTINGS: Final[dict[str, str | None]] = {
    **dict.fromkeys(PLANS),
    "jit": "off",
    "statement_timeout": f"{QUERY_STATEMENT_SECONDS_MAX * 1_000}",
    "idle_in_transaction_session_timeout": f"{IDLE_QUERY_SECONDS_MAX * 1_000}",
}


class Connection(psycopg.Connection[tuple[Any, ...]]):
    """A connection that applies the store's settings, collects warnings and detects a silent server.

    If it `is_pooled`, every transaction may run in a different server session, which other programs use too.
    The settings are then applied to each transaction instead of the session.
    """

    session: Session
    before_close: Callable[[], None] | None = None  # runs once, when the pool closes an idle connection

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        self.warnings: list[str] = []
        # Called repeatedly while the server is silent, with the seconds elapsed. Raises an error to give up.
        self.on_silence = give_up_after(CONNECT_SECONDS_MAX)
        self.is_pooled = self.in_transaction = self._was_writable = self._sees_cursors_wait = False
        self.is_silent = False  # the last long wait will get no response
        self._silent_seconds = 0.0
        self.add_notice_handler(self._note)

    def close(self) -> None:
        call, self.before_close = self.before_close, None
        if call is not None:
            call()
        super().close()

    def read_session(self, dsn: Dsn) -> Session:
        """Read the server's version and settings, and find the store that `dsn` names."""
        wanted: dict[str, object] = {"schema": dsn.schema, "path": dsn.search_path(self.info.options)}
        return cast(Session, Prepared(ENGINE["session"]).one(psycopg.RawCursor(self).execute, wanted))

    def finish_setup(self, dsn: Dsn, session: Session, settings: Mapping[str, str]) -> None:
        """Detect a pooler, apply `settings`, and record what the server allows.

        From now on, the connect timeout no longer applies: a query may be slow as long as the server is
        working on it.
        """
        if not self._sees_cursors_wait:
            log.warning(
                "with psycopg %s, background and maintenance queries notice a silent server only through "
                "TCP timeouts; upgrade Tessera, or install psycopg 3.3",
                psycopg.__version__,
            )
        self.session = session
        # A pooler reports a process id of its own. It does not reveal its mode.
        mode = dsn.pool_mode or ("session" if self.info.backend_pid == session.process else "transaction")
        self.is_pooled = mode == "transaction"
        self._settings: dict[str, str] = {
            "application_name": str(dsn.application_name),
            **settings,
            "search_path": session.search_path,
            "tessera.channel": session.channel,
        }
        self.configuration = self._configuration(self._settings, is_local=self.is_pooled)
        self.override({})
        if not self.is_pooled:
            self.run("configure", **self.configuration)
        self.has_wal_functions = self._probe_wal()
        self.on_silence = self._check_alive
        self._was_writable = not self._is_read_only()
        self._conninfo = make_conninfo(
            dsn.conninfo,
            host=self.info.host,
            hostaddr=self.info.hostaddr,
            port=self.info.port,
            target_session_attrs="any",
            connect_timeout=CONNECT_SECONDS_MAX,
        )

    def override(self, settings: Mapping[str, str | None], *, plan_prefix: str = "") -> None:
        """Make a pipeline apply `settings` to each of its transactions, until the next call.

        A cached plan keeps the settings that it was made with. Other planner settings therefore need a
        `plan_prefix`, which gives their prepared statements separate names.
        """
        self.plan_prefix = plan_prefix
        local = {**self._settings, **settings} if self.is_pooled else settings
        self.local_configuration = self._configuration(local, is_local=True) if local else None
        timeout = settings.get("statement_timeout") or self._settings["statement_timeout"]
        self._statement_seconds = int(timeout) / 1_000 or QUERY_STATEMENT_SECONDS_MAX

    def _configuration(self, settings: Mapping[str, object], *, is_local: bool) -> dict[str, object]:
        """Return the parameters of the statement `configure`."""
        text = msgspec.json.encode(settings).decode()
        return {"settings": text, "is_local": is_local, "session": self.session.name}

    def _probe_wal(self) -> bool:
        try:
            return psycopg.RawCursor(self).execute(ENGINE["probe_wal"].text).fetchone() == (1,)
        except psycopg.Error as error:
            if is_lost(self, error):
                raise
            log.debug("the server refuses the functions of its write-ahead log: %s", error)
            return False

    def scoped(self, sql: str) -> bytes:
        """Return `sql` with this store's class of advisory locks in place of the default class."""
        return sql.replace(str(ADVISORY_CLASS), str(self.session.lock_class)).encode()

    def run(self, name: str, /, **params: object) -> Any:
        """Run one of the engine's own statements, and return its first value, if any."""
        with self._configured():
            cursor = psycopg.RawCursor(self).execute(
                self.scoped(ENGINE[name].text), ENGINE[name].bind(params)
            )
            return next(cursor, [None])[0]

    def execute(self, *args: Any, **options: Any) -> psycopg.Cursor[tuple[Any, ...]]:
        with self._configured():
            return super().execute(*args, **options)

    @contextmanager
    def transaction(self, *args: Any, **options: Any) -> Iterator[psycopg.Transaction]:
        with super().transaction(*args, **options) as transaction:
            if self.is_pooled:
                self.run("configure", **self.configuration)
            yield transaction

    def begin(self) -> None:
        """Begin a transaction that lasts until the connection is closed."""
        super().execute(ENGINE["begin"].text)
        self.run("configure", **self.configuration)

    def _configured(self) -> AbstractContextManager[object]:
        is_idle = self.pgconn.transaction_status == pq.TransactionStatus.IDLE
        return self.transaction() if self.is_pooled and is_idle else nullcontext()

    def wait(self, gen: Any, interval: float = POLL_SECONDS, *args: Any, **options: Any) -> Any:
        """Watch for silence while a cursor waits.

        This method of psycopg is undocumented, so `finish_setup` checks that it is still called.
        """
        self._sees_cursors_wait = True
        try:
            return super().wait(self._watched(gen, interval), interval, *args, **options)
        except psycopg.OperationalError as error:
            if is_lost(self, error):  # a rollback would wait again
                self.close()
            raise
        finally:
            self.end_round_trip()

    def _watched(self, gen: Generator[Any, Any, Any], interval: float) -> Generator[Any, Any, Any]:
        """Wrap a psycopg I/O generator to record the outcome of each poll."""
        ready = None
        self._silent_seconds = 0.0
        while True:
            try:
                wanted = gen.send(ready)
            except StopIteration as end:
                return end.value
            ready = yield wanted
            self.record_poll(bool(ready), interval)

    def record_poll(self, is_ready: bool, seconds: float) -> None:
        """Record a poll of the socket with a timeout of `seconds`, and call `on_silence` if it timed out.

        Silence is the sum of the polls' timeouts, so a pause of this process is not blamed on the server.
        """
        if is_ready:
            self._silent_seconds = 0.0
        elif not self._silent_seconds:
            self._silent_seconds = seconds
            self.is_silent = False
            self._check_at = SILENCE_SECONDS_MAX + seconds
        else:
            self._silent_seconds += seconds
            self.on_silence(self._silent_seconds)

    def end_round_trip(self) -> None:
        """Record whether a transaction is open, which libpq does not report during the next request."""
        self.in_transaction = self.pgconn.transaction_status != pq.TransactionStatus.IDLE

    def _check_alive(self, seconds: float) -> None:
        """Raise an error if a request that has waited for `seconds` will get no response.

        Why: docs/decisions/postgres.md#silent-connections-are-checked
        """
        if seconds < self._check_at:
            return
        if self.is_silent:
            log.warning("a database connection has been silent for %.0f s; replacing it", seconds)
            raise psycopg.OperationalError(f"the server has not responded for {seconds:.0f} s")
        self.is_silent = not self._may_respond(seconds)
        self._check_at = self._silent_seconds + (
            IN_TRANSIT_SECONDS_MAX if self.is_silent else SILENCE_SECONDS_MAX
        )

    def _may_respond(self, seconds: float) -> bool:
        """Ask the server, on a new connection, whether it is still working on this connection's request."""
        try:
            with closing(Connection.connect(self._conninfo, autocommit=True)) as probe:
                probe.session = self.session
                probe.on_silence = give_up_after(PROBE_SECONDS_MAX)
                try:
                    return bool(probe.run("is_working", session=self.session.name))
                finally:
                    self._silent_seconds += probe._silent_seconds
        except errors.ConnectionTimeout:
            self._silent_seconds += CONNECT_SECONDS_MAX
            return False
        except psycopg.Error:  # the server or the pool may be full, so allow the time that a request can take
            return seconds < (self._statement_seconds if self.in_transaction else LOCK_SECONDS_MAX)

    @property
    def became_read_only(self) -> bool:
        """True if the server has become read-only since the connection was opened, as after a failover.

        The server reports this with its next response.
        """
        return self._was_writable and self._is_read_only()

    def _is_read_only(self) -> bool:
        status = self.pgconn.parameter_status
        return status(b"in_hot_standby") == b"on" or status(b"default_transaction_read_only") == b"on"

    def _note(self, notice: errors.Diagnostic) -> None:
        if notice.severity_nonlocalized == "WARNING":
            self.warnings.append(str(notice.message_primary))


def give_up_after(seconds_max: float) -> Callable[[float], None]:
    """Return a `Connection.on_silence` function with a fixed timeout."""

    def on_silence(seconds: float) -> None:
        if seconds > seconds_max:
            raise psycopg.OperationalError(
                f"the server accepted the connection but did not respond for {seconds_max} s; "
                "a connection pooler may have no connections left"
            )

    return on_silence


class FlagDumper(Int8Dumper):
    """Encodes booleans as 0 or 1, as the schema stores them."""

    def dump(self, obj: object) -> bytes:
        return b"1" if obj else b"0"


class Lost(Exception):
    """The connection was lost, and so was its open transaction."""


class UnknownOutcome(Unavailable):
    """A transaction may or may not have been committed."""


class Unreachable(Unavailable):
    """Could not connect to the database, or it cannot serve requests at the moment."""


def connect(dsn: Dsn, settings: Mapping[str, str] = SESSION) -> tuple[Connection, Session]:
    """Open and configure a connection, and return it with its session details.

    Raises `Unavailable`, with a message that contains no password.
    """
    try:
        connection = Connection.connect(
            dsn.conninfo, autocommit=True, cursor_factory=psycopg.RawCursor, prepare_threshold=None
        )
    except psycopg.Error as error:
        raise _unreachable(dsn, error) from None
    try:
        connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
        connection.adapters.register_dumper(int, Int8Dumper)  # one type, and so one plan, for all integers
        connection.adapters.register_dumper(bool, FlagDumper)
        session = connection.read_session(dsn)
        if session.version < VERSION_LEAST:
            raise Unavailable(
                f"PostgreSQL 15 or newer is required, but the server is version {session.version // 10_000}",
                definite=True,
            )
        if session.encoding != ENCODING:
            raise Unavailable(
                f"the database's encoding is {session.encoding}, but a store needs {ENCODING}: "
                "create a database with createdb -E UTF8 -T template0",
                definite=True,
            )
        connection.finish_setup(dsn, session, settings)
    except psycopg.Error as error:
        connection.close()
        if error.sqlstate is None or isinstance(error, errors.ProtocolViolation):  # a pooler's own error
            raise _unreachable(dsn, error) from None
        raise translate_error(error) from error
    except TesseraError:
        connection.close()
        raise
    return connection, session


# libpq gives a failed connection no error code.
_REJECTIONS: Final = (
    "authentication failed",
    "no password",
    "does not exist",
    "no such database",
    "user not found",
    "permission denied",
    "pg_hba.conf",
    "certificate",
    "unsupported startup parameter",
)


def _unreachable(dsn: Dsn, error: psycopg.Error) -> Unreachable:
    """Build an `Unreachable` error. The host and cause go in its `inside` field, which only operators see."""
    detail = " ".join(dsn.cleaned(str(error)).split())
    return Unreachable(
        "the database cannot be reached; try again",
        definite=True,
        inside=detail,
        permanent=any(words in detail for words in _REJECTIONS),
    )


def may_be_starting(dsn: Dsn) -> bool:
    """Return True if an unreachable database may be available soon.

    That is the case if the server does not respond, is starting, or does not accept writes yet. A rejected
    user or an unknown database name is a permanent error. This call blocks all threads, so use it only at
    startup.
    """
    if pq.PGconn.ping(dsn.conninfo.encode()) != pq.Ping.OK:
        return True
    try:
        psycopg.connect(make_conninfo(dsn.conninfo, target_session_attrs="any")).close()
    except psycopg.OperationalError:
        return False
    return True


def is_lost(connection: Connection, error: BaseException) -> bool:
    """Return True if an error means that the connection is no longer usable."""
    return connection.closed or (isinstance(error, psycopg.OperationalError) and not error.sqlstate)


# A statement raises `DivisionByZero` if the rows are not as the transaction expects.
_CONFLICTS = (
    errors.SerializationFailure,
    errors.DeadlockDetected,
    errors.UniqueViolation,
    errors.DivisionByZero,
)
_NOT_RESPONDING: Final = "the database is not responding; try again"
_SHARED_SESSION: Final = (
    "a connection pooler is sharing sessions: set pool_mode=transaction in the store's URL"
)
_OTHER_SCHEMA: Final = "the store's tables do not match this version of Tessera: run `tessera doctor`"
_MESSAGES: dict[type[Exception], str] = {
    errors.DuplicatePreparedStatement: _SHARED_SESSION,
    errors.InvalidSqlStatementName: _SHARED_SESSION,
    errors.DiskFull: "the database's disk is full: free some space and try again",
    errors.InsufficientPrivilege: "permission denied: the database user must own the store's tables",
}
_OUTAGES: dict[type[Exception], str] = {
    errors.LockNotAvailable: f"timed out on a row lock after {LOCK_SECONDS_MAX} seconds; try again",
    errors.QueryCanceled: "the database took too long; try again",
    errors.TooManyConnections: "the database has too many connections; try again",
    errors.ReadOnlySqlTransaction: "the database is currently read-only; try again",
}
# The classes of SQLSTATE with which a working server declines a statement: unsupported, beyond a limit,
# impossible in its configuration, or forbidden by a trigger or an extension.
_REFUSALS: Final = ("0A", "54", "55", "P0")


def conflict_of(error: Exception) -> Exception:
    """Return `LostRace` if retrying the operation may succeed, otherwise the error itself."""
    return LostRace(type(error).__name__) if isinstance(error, _CONFLICTS) else error


def translate_error(error: Exception) -> TesseraError:
    """Convert an unexpected exception to the error that the caller sees.

    Call this only if the failed operation changed nothing.
    """
    if isinstance(error, psycopg.DataError) and _is_of_nul(error):
        return InvalidRequest("a string contains U+0000, which PostgreSQL cannot store: remove it")
    if isinstance(error, errors.UntranslatableCharacter | errors.CharacterNotInRepertoire):
        return InvalidRequest(
            "the request contains a character that is not valid in the database's encoding: remove it"
        )
    if not isinstance(error, psycopg.Error):
        return Unreachable(_NOT_RESPONDING, definite=True) if isinstance(error, Lost) else TesseraError()
    if error.diag.source_function == "RevalidateCachedQuery":  # a prepared statement's result columns changed
        return Unavailable(UPGRADED, definite=True)
    reason = ". ".join(filter(None, (error.diag.message_primary, error.diag.message_hint))) or None
    if isinstance(error, errors.UndefinedColumn | errors.UndefinedTable | errors.AmbiguousColumn):
        return Unavailable(_OTHER_SCHEMA, definite=True, inside=reason)
    if detail := _MESSAGES.get(type(error)):
        return Unavailable(detail, definite=True, inside=reason)
    if detail := _OUTAGES.get(type(error)):
        return Unreachable(detail, definite=True, inside=reason)
    if (error.sqlstate or "").startswith(_REFUSALS):
        return Unavailable("the database refused a statement", definite=True, inside=reason)
    if isinstance(error, psycopg.OperationalError | psycopg.InterfaceError):
        return Unreachable(_NOT_RESPONDING, definite=True, inside=reason)
    return TesseraError()


def _is_of_nul(error: psycopg.DataError) -> bool:
    """Return True if the error was caused by U+0000 in text or JSON.

    This recognizes errors from both the client and the server, in any locale.
    """
    primary = error.diag.message_primary or ""
    detail = error.diag.message_detail or ""
    return "NUL" in str(error) or "\\u0000" in detail or primary.endswith(": 0x00")
