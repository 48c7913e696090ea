"""Opens and configures PostgreSQL connections, and maps database errors to Tessera errors."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, cast

import msgspec
import psycopg
from msgspec.structs import replace
from psycopg import errors, pq
from psycopg.abc import RV, PQGen
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.types.numeric import Int8Dumper

from tessera.core.errors import InvalidRequest, TesseraError, Unavailable
from tessera.core.limits import (
    CONNECT_SECONDS_MAX,
    DATABASE_WAIT_SECONDS_MAX,
    IDLE_QUERY_SECONDS_MAX,
    IDLE_WRITE_SECONDS_MAX,
    LOCK_SECONDS_MAX,
    QUERY_STATEMENT_SECONDS_MAX,
    STATEMENT_SECONDS_MAX,
)
from tessera.core.rows import Row
from tessera.storage import catalogue
from tessera.storage.catalogue import Statement
from tessera.storage.port import LostRace
from tessera.storage.postgres.migrate import PLANS
from tessera.storage.postgres.redacted import shown
from tessera.storage.postgres.rows import Session
from tessera.storage.sqlite.migrate import UPGRADED

log = logging.getLogger("tessera.storage")

VERSION_LEAST: Final = 150_000
ENCODING: Final = "UTF8"  # other database encodings cannot store every character
ENGINE: Final = catalogue.load(("storage/postgres",), catalogue.POSTGRES)

_POOLER_PROBES: Final = 5  # extra queries to detect a transaction-mode pooler
_POLL_SECONDS: Final = 0.1  # how often a waiting thread checks for a timeout
_ALWAYS: Final = {
    "lock_timeout": f"{LOCK_SECONDS_MAX * 1_000}",
    "default_transaction_isolation": "read committed",
    "jit": "off",
}
# Settings for write connections, whose query plans must not depend on statistics. Timeouts are in ms.
SESSION: Final = {
    **_ALWAYS,
    **PLANS,
    "statement_timeout": f"{STATEMENT_SECONDS_MAX * 1_000}",
    # Limit how long a stalled process can hold locks.
    "idle_in_transaction_session_timeout": f"{IDLE_WRITE_SECONDS_MAX * 1_000}",
}
# Settings for read connections, whose queries may be long and scan whole tables.
READ_SESSION: Final = {
    **_ALWAYS,
    "statement_timeout": f"{QUERY_STATEMENT_SECONDS_MAX * 1_000}",
    "idle_in_transaction_session_timeout": f"{IDLE_QUERY_SECONDS_MAX * 1_000}",
}


class Connection(psycopg.Connection[tuple[Any, ...]]):
    """A connection that collects server warnings and detects an unresponsive server."""

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        self.warnings: list[str] = []
        # Called repeatedly while the server is silent, with the seconds elapsed. Raises an error to give up.
        self.on_silence: Callable[[float], None] = _check_connect_timeout
        self.process = 0  # the server's backend process id
        self._was_writable = False
        self._conninfo = ""
        self.add_notice_handler(self._note)

    def wait(self, gen: PQGen[RV], interval: float = _POLL_SECONDS, timeout: float | None = None) -> RV:
        return super().wait(_watched(gen, interval, self), interval, timeout)

    def finish_setup(self, dsn: Dsn, process: int) -> None:
        """Finish setting up a new connection, and record whether the server accepts writes.

        From now on, the connect timeout no longer applies: a query may be slow as long as the server is
        alive.
        """
        self.process = process
        self.on_silence = self.check_alive
        self._was_writable = not self._is_read_only()
        self._conninfo = make_conninfo(
            dsn.conninfo,
            host=self.info.host,
            hostaddr=self.info.hostaddr,
            port=self.info.port,
            target_session_attrs="any",
        )

    def check_alive(self, seconds: float) -> None:
        """Raise an error if the server is frozen or unreachable.

        `seconds` is how long a query has been waiting. After every ten seconds of waiting, this opens a test
        connection. A server that is merely slow still responds to the test connection.
        """
        if round(seconds / _POLL_SECONDS) % round(DATABASE_WAIT_SECONDS_MAX / _POLL_SECONDS):
            return
        try:
            psycopg.connect(self._conninfo).close()
        except errors.ConnectionTimeout:
            raise psycopg.OperationalError(f"the server has not responded for {seconds:.0f} s") from None
        except psycopg.OperationalError:
            return  # a rejection shows that the server is alive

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


def _watched(gen: PQGen[RV], interval: float, connection: Connection) -> PQGen[RV]:
    """Wrap a psycopg I/O generator to call `connection.on_silence` while the server is not responding.

    The call is made once per `interval` seconds of silence.
    """
    silent, ready = 0.0, None
    while True:
        try:
            wanted = next(gen) if ready is None else gen.send(ready)
        except StopIteration as end:
            return cast(RV, end.value)
        ready = yield wanted
        if ready:
            silent = 0.0
        else:
            silent += interval
            connection.on_silence(silent)


def _check_connect_timeout(seconds: float) -> None:
    """Raise an error if a new connection has waited too long for a response.

    This can happen behind a connection pooler that is full: it accepts the client but leaves its queries
    waiting.
    """
    if seconds > CONNECT_SECONDS_MAX:
        raise psycopg.OperationalError(
            f"the server accepted the connection but did not respond for {CONNECT_SECONDS_MAX} s; "
            "a connection pooler may have no connections left"
        )


class FlagDumper(Int8Dumper):
    """Encodes booleans as 0 or 1, as the schema stores them."""

    def dump(self, obj: object) -> bytes:
        return b"1" if obj else b"0"


class Lost(Exception):
    """The connection was lost, and so was its open transaction."""


class UnknownOutcome(Unavailable):
    """A transaction may or may not have been committed."""


class Unreachable(Unavailable):
    """Could not connect to the database."""


class Dsn:
    """A libpq URL with one or more hosts. `shown` is the URL without its password."""

    def __init__(self, url: str) -> None:
        try:
            args = conninfo_to_dict(url)
        except psycopg.Error:
            args = None
        if args is None:  # libpq's error message may contain part of the password
            raise InvalidRequest("invalid PostgreSQL URL: expected postgresql://user@host:port/database")
        self._secrets = [str(args[name]) for name in ("password", "sslpassword") if args.get(name)]
        self.shown = shown(url)
        settings: dict[str, Any] = (
            {
                "application_name": "tessera",
                "connect_timeout": CONNECT_SECONDS_MAX,
                "keepalives_idle": 30,
                "keepalives_interval": 5,
                "keepalives_count": 3,
                "tcp_user_timeout": 20_000,
                "target_session_attrs": "read-write",  # with several hosts, choose the primary
            }
            | args
            | {"client_encoding": "utf8"}
        )
        self.conninfo = make_conninfo("", **settings)

    def cleaned(self, text: str) -> str:
        """Return `text` with the URL's passwords redacted."""
        for secret in self._secrets:
            text = text.replace(secret, "***")
        return text


def connect(dsn: Dsn, settings: Mapping[str, str] = SESSION) -> tuple[Connection, Session]:
    """Open and configure a connection, and return it with its session details.

    Raises `Unavailable`, with a message that contains no password.
    """
    try:
        connection = Connection.connect(
            dsn.conninfo, autocommit=True, cursor_factory=psycopg.RawCursor, prepare_threshold=0
        )
    except psycopg.Error as error:
        raise _unreachable(dsn, error) from None
    try:
        connection.prepared_max = None
        connection.adapters.register_dumper(int, Int8Dumper)  # one type, and so one plan, for all integers
        connection.adapters.register_dumper(bool, FlagDumper)
        session = _session_of(connection)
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
        if session.commits == "off":  # results would not survive a power cut
            settings = {"synchronous_commit": "on", **settings}
        connection.execute(ENGINE["configure"].text, [msgspec.json.encode(settings).decode()], prepare=False)
        connection.execute(ENGINE["attend"].text, prepare=False)
        connection.finish_setup(dsn, session.process)
    except psycopg.Error as error:
        connection.close()
        if error.sqlstate is None:
            raise _unreachable(dsn, error) from None
        raise translate_error(error) from error
    except TesseraError:
        connection.close()
        raise
    return connection, session


def _session_of(connection: Connection) -> Session:
    """Read the server's version, settings and session name from a new connection.

    Raises `Unavailable` if repeated queries reach different server sessions. That reveals a pooler in
    transaction mode, which would mix up its clients' settings, prepared statements and locks.
    """
    sql = ENGINE["session"].text
    rows = [connection.execute(sql, prepare=False).fetchone()]
    session = Session(*(rows[0] or ()))
    if connection.info.backend_pid != session.process:
        rows += [connection.execute(sql, prepare=False).fetchone() for _ in range(_POOLER_PROBES)]
        if len(set(rows)) > 1:
            raise Unavailable(POOLER_UNSUPPORTED, definite=True)
    return session


# libpq gives a failed connection no error code.
_REJECTIONS: Final = (
    "authentication failed",
    "no password",
    "does not exist",
    "no such database",
    "permission denied",
    "pg_hba.conf",
    "certificate",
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


# A multi-row statement raises `DivisionByZero` if it did not change every row.
_CONFLICTS = (
    errors.SerializationFailure,
    errors.DeadlockDetected,
    errors.UniqueViolation,
    errors.DivisionByZero,
)
POOLER_UNSUPPORTED: Final = (
    "a connection pooler in transaction mode is not supported: set pool_mode = session, or connect to the "
    "database directly"
)
_MESSAGES: dict[type[Exception], str] = {
    errors.DuplicatePreparedStatement: POOLER_UNSUPPORTED,
    errors.InvalidSqlStatementName: POOLER_UNSUPPORTED,
    errors.LockNotAvailable: f"timed out on a row lock after {LOCK_SECONDS_MAX} seconds; try again",
    errors.QueryCanceled: "the database took too long; try again",
    errors.FeatureNotSupported: UPGRADED,  # a prepared statement's result columns changed
    errors.DiskFull: "the database's disk is full: free some space and try again",
    errors.InsufficientPrivilege: "permission denied: the database user must own the store's tables",
    errors.TooManyConnections: "the database has too many connections; try again",
    errors.ReadOnlySqlTransaction: "the database is currently read-only; try again",
}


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
    for kind, detail in _MESSAGES.items():
        if isinstance(error, kind):
            return Unavailable(detail, definite=True)
    if isinstance(error, psycopg.OperationalError | psycopg.InterfaceError | Lost):
        return Unavailable("the database is not responding; try again", definite=True)
    return TesseraError()


def _is_of_nul(error: psycopg.DataError) -> bool:
    """Return True if the error was caused by U+0000 in text or JSON.

    This recognizes errors from both the client and the server, in any locale.
    """
    primary, detail = error.diag.message_primary or "", error.diag.message_detail or ""
    return "NUL" in str(error) or "\\u0000" in detail or primary.endswith(": 0x00")


Execute = Callable[[str, Any], "psycopg.Cursor[tuple[Any, ...]]"]


class Prepared:
    """A statement with its parameter binding and row type. It is not tied to a connection."""

    __slots__ = ("as_rows", "bind", "columns", "lock", "make", "name", "params", "row", "text", "until")

    def __init__(self, statement: Statement) -> None:
        self.name = statement.name
        self.text = statement.text
        self.params = statement.params
        self.bind = statement.bind
        self.row: Callable[..., Any] = statement.row or tuple
        self.make = _maker(statement.row)
        self.columns = len(statement.row.__struct_fields__) if statement.row else None
        self.until = statement.remembered_until
        self.as_rows = statement.as_rows
        locks = statement.locks
        self.lock = None if locks is None else Prepared(replace(locks, name=f"lock_{locks.name}"))

    def one(self, execute: Execute, params: dict[str, object]) -> Any:
        row = execute(self.text, self.bind(params)).fetchone()
        return None if row is None else self.make(row)

    def run(self, execute: Execute, params: dict[str, object]) -> None:
        execute(self.text, self.bind(params))


def _maker(row: type[Row] | None) -> Callable[[Sequence[Any]], Any]:
    if row is None:
        return tuple
    return lambda columns: row(*columns)
