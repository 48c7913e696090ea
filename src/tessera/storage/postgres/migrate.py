"""Creates and upgrades the schema of a PostgreSQL store, while other processes start or use it.

A new database gets `schema_postgres.sql`, which is generated from the migrations, and any migration that is
newer. That is one transaction under an advisory lock, so a second node waits and then finds nothing to do. An
older store gets its missing migrations from `Upgrade`.

Migrations are additive and share SQLite's version numbers.

During an upgrade, a statement that waits for a table's lock makes all later users of that table wait too.
Each step of a migration therefore waits only briefly, and is retried. It records its progress, so any process
can resume.

A step is sent in one message, on a separate connection. No table is then locked across a round trip, and a
pooler cannot change sessions in the middle. Meanwhile, the caller's connection watches for blockers.

Why: docs/decisions/backup-and-moving.md#upgrades-yield-to-running-work
"""

from __future__ import annotations

import re
import select
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import psycopg
from psycopg import errors
from psycopg.pq import ExecStatus
from psycopg.sql import quote

from tessera.core.errors import Unavailable
from tessera.core.limits import CONNECT_SECONDS_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.storage.dialects import migration_for_postgres
from tessera.storage.old_markers import POSTGRES_TEXT, with_conversion
from tessera.storage.postgres.connection import ADVISORY_CLASS, Connection
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.sqlite import migrate as migrate_files
from tessera.storage.sqlite.migrate import Migration

SCHEMA = migrate_files.SCHEMA.with_name("schema_postgres.sql")
MIGRATIONS = migrate_files.MIGRATIONS / "postgres"
MOVE_IN_PROGRESS: Final = "a store is being moved to this database"
FINISH_MOVE_HINT: Final = "run `tessera migrate-store` again to finish the move"
_BEGUN_WITH = 4  # the version of the first PostgreSQL migration
_EARLIER = ("queue", "blobs", "feeds", "parks")  # the SQLite migrations that it includes
log = get_logger("tessera.storage")
MIGRATING: Final = 1  # the advisory lock for schema changes
LOCK_WAIT_MS: Final = 250  # how long running work can be held up by one statement's wait
BLOCKED_SECONDS_MAX: Final = 60
_VACUUM_WAIT_MS: Final = 2_000  # autovacuum yields its lock after `deadlock_timeout`, by default one second
_RETRY_SECONDS: Final = 1
_WATCH_MS: Final = 100
_ALTERED_TABLE: Final = re.compile(r"alter table (\w+)")
# The schema version, and how many statements of the next migration have been applied.
_PROGRESS: Final = (
    "select max(version), coalesce((select value from meta where name = 'upgrading'), 0) from migrations"
)
# The oldest session for which the holder of an advisory lock is waiting. Its query is not shown, because it
# may contain secrets.
_BLOCKER: Final = """
select format('process %%s (%%s)', a.pid, concat_ws(', ',
  coalesce(nullif(a.application_name, ''), a.backend_type), 'user ' || a.usename,
  'in a transaction since ' || date_trunc('second', a.xact_start)))
from pg_locks l, unnest(pg_blocking_pids(l.pid)) b (pid), pg_stat_activity a
where l.locktype = 'advisory' and l.classid = %s and l.objid = %s and l.granted
  and a.pid = b.pid and a.datid = l.database and a.datname = current_database()
order by a.xact_start nulls first limit 1"""
# Give a new table the owner and the privileges of `tasks`, so that every role that used the store still can.
_SHARE: Final = """
do $$ declare given record; begin
  execute format('alter table {table} owner to %s',
    (select relowner::regrole from pg_class where oid = 'tasks'::regclass));
  for given in select a.* from pg_class c, aclexplode(c.relacl) a where c.oid = 'tasks'::regclass loop
    execute format('grant %s on {table} to %s', given.privilege_type,
      coalesce(nullif(given.grantee, 0)::regrole::text, 'public'));
  end loop;
end $$"""
_TOKEN: Final = re.compile(r"""--[^\n]*|'[^']*'|"[^"]*"|(\$\w*\$).*?\1|\w+|.""", re.DOTALL)
_NEW_TABLE: Final = re.compile(r"create (?:table|view) (\w+)")
_NEW_INDEX: Final = re.compile(r"create (?:unique )?index (?P<index>\w+)\s+on (?P<table>\w+)")


def set_up(connection: Connection, dsn: Dsn, runtime: Runtime, *, whole: bool = True) -> None:
    """Create the URL's `schema` if it is missing, then create or upgrade the store with `migrate`."""
    session = connection.session
    if dsn.schema and session.missing_schema:
        # Another node may be creating it too. A lack of privileges is reported below.
        with suppress(errors.DuplicateSchema, errors.UniqueViolation, errors.InsufficientPrivilege):
            connection.execute(f"create schema {session.search_path}")
        session = connection.read_session(dsn)
    if not session.has_store:
        if session.default_store and not dsn.schema and connection.info.backend_pid != session.process:
            raise Unavailable(
                f"search_path {session.search_path} has no store, but schema {session.default_store} has "
                "one, perhaps because the connection pooler used to ignore `options`: choose a schema in "
                f"the URL, such as schema={session.default_store}",
                definite=True,
            )
        if session.missing_schema:
            raise Unavailable(
                f"schema {session.missing_schema} does not exist, or this role may not use it: create the "
                f'schema with `create schema "{session.missing_schema}" authorization ROLE`',
                definite=True,
            )
    migrate(connection, runtime, whole=whole, lock_class=session.lock_class)


def migrate(
    connection: psycopg.Connection[Any],
    runtime: Runtime,
    directory: Path = MIGRATIONS,
    *,
    whole: bool = True,
    lock_class: int = ADVISORY_CLASS,
) -> None:
    """Create or upgrade the schema. The connection must not be in a transaction.

    Raises `Unavailable` if the database has another program's tables, or was written by a newer Tessera. A
    store that `tessera migrate-store` has only partly copied is rejected too. Pass `whole=False` to accept
    it.
    """
    newest = migrate_files.newest_version(directory.parent)
    version = version_of(connection) or _create(connection, runtime, migrations(directory), lock_class)
    if version > newest:
        raise Unavailable(
            f"this store was written by a newer Tessera (schema {version}, this version supports {newest}): "
            "upgrade this node, or restore an older backup",
            definite=True,
        )
    if whole and is_partial_copy(connection):
        raise Unavailable(f"{MOVE_IN_PROGRESS}: {FINISH_MOVE_HINT}", definite=True)
    if version < newest:
        missing = [migration for migration in migrations(directory) if migration[0] > version]
        Upgrade(connection, runtime, lock_class).run(missing)


def migrations(directory: Path = MIGRATIONS) -> list[Migration]:
    """Return all migrations in version order. Those without a file in `directory` are translated."""
    postgres_only = migrate_files.files_in(directory)
    replaced_versions = {version for version, *_ in postgres_only}
    translated = [
        (version, name, migration_for_postgres(text))
        for version, name, text in migrate_files.files_in(directory.parent)
        if version >= _BEGUN_WITH and version not in replaced_versions
    ]
    return migrate_files.in_order(postgres_only + translated, _BEGUN_WITH)


def version_of(connection: psycopg.Connection[Any]) -> int | None:
    """Return the schema version, or None if the database contains no store."""
    if not {"meta", "count_slots", "migrations"} <= _tables(connection):
        return None
    return _scalar(connection, "select max(version) from migrations")


def is_partial_copy(connection: psycopg.Connection[Any]) -> bool:
    """Return True if the database holds a partial store, from an unfinished `tessera migrate-store`."""
    return bool(_scalar(connection, "select count(*) from meta where name = 'moving'"))


def _require_empty(connection: psycopg.Connection[Any]) -> None:
    """Raise `Unavailable` if the current schema is missing or contains another program's tables."""
    if _scalar(connection, "select current_schema()") is None:
        raise Unavailable(
            "the database role's search_path names no existing schema: create the schema or fix search_path",
            definite=True,
        )
    if _tables(connection):
        raise Unavailable(
            "this schema contains other tables and no Tessera store: name an unused schema in the URL, as in "
            "postgresql://host/database?schema=tessera, or create a dedicated database",
            definite=True,
        )


def _tables(connection: psycopg.Connection[Any]) -> set[str]:
    """Return the names of the tables, views and sequences in the current schema.

    The result includes tables that another process has only just created.
    """
    # Query `pg_class` directly, because lookups by name use a cache that may miss new tables.
    rows = connection.execute(
        "select c.relname from pg_class c join pg_namespace n on n.oid = c.relnamespace "
        "where n.nspname = current_schema() and c.relkind in ('r', 'v', 'p', 'S')"
    )
    return {name for (name,) in rows}


def _create(
    connection: psycopg.Connection[Any],
    runtime: Runtime,
    known: list[Migration],
    lock_class: int,
) -> int:
    """Create a store, unless another node does so first. Return the store's schema version."""
    with connection.transaction():
        connection.execute("select pg_advisory_xact_lock(%s::int4, %s::int4)", (lock_class, MIGRATING))
        if version := version_of(connection):
            return version
        _require_empty(connection)
        # Later results wait for a synchronous commit, which covers this one too.
        connection.execute("set local synchronous_commit = local")
        if lock_class != ADVISORY_CLASS:  # a marker for the statement `session`
            connection.execute("create domain own_locks as boolean")
        connection.execute(migrate_files.schema(known, SCHEMA).encode())
        _record(connection, runtime, [(number, name, "") for number, name in enumerate(_EARLIER, 1)])
        _record(connection, runtime, known[1:])
        connection.execute("insert into meta (name, words) values ('store_id', %s)", (runtime.new_id("st_"),))
    return known[-1][0]


def _record(connection: psycopg.Connection[Any], runtime: Runtime, applied: list[Migration]) -> None:
    for version, name, _ in applied:
        connection.execute(
            "insert into migrations (version, name, applied_at) values (%s, %s, %s)",
            (version, name, runtime.now_us()),
        )
    runtime.crash_point("migrate.written")


def _scalar(connection: psycopg.Connection[Any], sql: str) -> Any:
    row = connection.execute(sql.encode()).fetchone()
    assert row is not None
    return row[0]


class Blocked(Unavailable):
    """The upgrade could not get a lock. It can succeed later."""


class Step(NamedTuple):
    """Statements that commit together, or one statement that builds an index."""

    statements: list[str]
    index_name: str | None  # set if the step builds an index
    is_last: bool  # this step completes its migration


class Upgrade:
    """The upgrade of one store. Several processes may run it concurrently, and each step is applied once."""

    def __init__(self, connection: psycopg.Connection[Any], runtime: Runtime, lock_class: int) -> None:
        self._connection = connection
        self._runtime = runtime
        self._lock = (lock_class, MIGRATING)
        self._blocker = "another session"
        self._reported: set[str] = set()
        [(schema,)] = connection.execute("select quote_ident(current_schema())")
        self._settings = {
            "search_path": schema,
            "statement_timeout": "0",
            "lock_timeout": "0",
            "synchronous_commit": "local",  # later results wait for a synchronous commit, which covers these
        }
        if connection.execute("select from pg_settings where name = 'transaction_timeout'").rowcount:
            self._settings["transaction_timeout"] = "0"

    def run(self, known: list[Migration]) -> None:
        """Apply the missing migrations. Raise `Blocked` if one step cannot get its locks for a minute."""
        with closing(_connect_again(self._connection)) as sender:
            for migration in known:
                while (applied := self._applied_of(migration)) is not None:
                    self._apply_step(sender, migration, applied)

    def _applied_of(self, migration: Migration) -> int | None:
        """Return how many of a migration's statements have been applied, or None if it is complete."""
        [(version, applied)] = self._connection.execute(_PROGRESS)
        return applied if version < migration[0] else None

    def _apply_step(self, sender: psycopg.Connection[Any], migration: Migration, applied: int) -> None:
        """Apply a migration's next step, or pause if another process is applying it."""
        version, name, script = migration
        step = next_step(with_conversion(name, script, self._rows, POSTGRES_TEXT), applied)
        record = self._record(migration, step, applied)
        batches = self._index_build(step, record) if step.index_name else self._transaction(step, record)
        self._runtime.crash_point("migrate.written")
        until_us = self._runtime.elapsed_us() + BLOCKED_SECONDS_MAX * SECOND_US
        while self._begin(sender, (version - 1, applied)):
            try:
                _send(sender, batches, self._watch)
                return
            except (errors.LockNotAvailable, errors.DeadlockDetected) as error:
                if self._runtime.elapsed_us() >= until_us:
                    raise Blocked(
                        f"could not upgrade the store to schema {version}, because {self._blocker} holds a "
                        "lock: try again once it has finished, or end it with pg_terminate_backend",
                        definite=True,
                    ) from error
            self._runtime.sleep(_RETRY_SECONDS)
        sender.rollback()
        self._report("waiting for another process to upgrade the store")
        self._runtime.sleep(_RETRY_SECONDS)

    def _rows(self, query: str) -> list[Any]:
        return self._connection.execute(query.encode()).fetchall()

    def _begin(self, sender: psycopg.Connection[Any], progress: tuple[int, int]) -> bool:
        """Begin a step's transaction. Return False if another process is applying the step, or has done so.

        This must not wait for the lock: its holder's index build would in turn wait for this transaction.
        """
        opening = [
            "begin isolation level read committed",
            f"set local idle_in_transaction_session_timeout = '{BLOCKED_SECONDS_MAX}s'",
            *(f"set local {name} = {value}" for name, value in self._settings.items()),
        ]
        sender.execute("; ".join(opening))
        [(is_locked,)] = sender.execute(f"select pg_try_advisory_xact_lock{self._lock}")
        return bool(is_locked) and sender.execute(_PROGRESS).fetchone() == progress

    def _transaction(self, step: Step, record: list[str]) -> list[list[str]]:
        """Return the batches that apply a step's statements atomically."""
        statements = [f"set local lock_timeout = {_VACUUM_WAIT_MS}"]
        script = "\n".join(step.statements)
        for table in sorted(set(_ALTERED_TABLE.findall(script)) - new_tables(script)):
            # This mode makes autovacuum yield, and does not hold up reads or writes.
            statements.append(f"lock table {table} in share update exclusive mode")
        statements.append(f"set local lock_timeout = {LOCK_WAIT_MS}")
        statements += step.statements
        statements += [_SHARE.format(table=table) for table in sorted(new_tables(script))]
        return [statements + record, ["commit"]]  # after an error, this rolls back

    def _index_build(self, step: Step, record: list[str]) -> list[list[str]]:
        """Return the batches that build an index without blocking writers, however long that takes.

        That is impossible in a transaction, so the session holds the lock and the settings until it is done.
        """
        clean_up = [*(f"reset {name}" for name in self._settings), "select pg_advisory_unlock_all()"]
        build = [
            *(f"set {name} = {value}" for name, value in self._settings.items()),
            f"select pg_advisory_lock{self._lock}",
            "commit",
            f"drop index concurrently if exists {step.index_name}",  # a crash leaves an invalid index
            "begin",  # the drop can leave an implicit transaction open
            "commit",
            step.statements[0].replace(" index ", " index concurrently ", 1),
            "begin",
            *record,
            "commit",
        ]
        return [build + clean_up, clean_up]  # an error skips the rest of the first batch

    def _record(self, migration: Migration, step: Step, applied: int) -> list[str]:
        """Return the statements that record a step as applied."""
        version, name, _ = migration
        if step.is_last:
            now = self._runtime.now_us()
            row = f"migrations (version, name, applied_at) values ({version}, {quote(name)}, {now})"
        else:
            row = f"meta (name, value) values ('upgrading', {applied + len(step.statements)})"
        return ["delete from meta where name = 'upgrading'", f"insert into {row}"]

    def _watch(self) -> None:
        """Report the session, if any, for which the current step is waiting."""
        for (blocker,) in self._connection.execute(_BLOCKER % self._lock):
            if blocker == self._blocker:  # a short transaction is seen only once
                self._report(f"the upgrade of the store is waiting for {blocker}")
            self._blocker = blocker

    def _report(self, message: str) -> None:
        if message not in self._reported:
            self._reported.add(message)
            log.warning("%s", message)


def _connect_again(connection: psycopg.Connection[Any]) -> psycopg.Connection[Any]:
    """Open another connection with the same parameters."""
    parameters: dict[str, Any] = {
        option.keyword.decode(): option.val.decode()
        for option in connection.pgconn.info
        if option.val is not None
    }
    return psycopg.connect(autocommit=True, prepare_threshold=None, **parameters)


def _send(connection: psycopg.Connection[Any], batches: list[list[str]], on_wait: Callable[[], None]) -> None:
    """Send batches of statements in one message, and call `on_wait` regularly until they have finished.

    After an error, the server skips to the next batch. The first error is raised at the end.
    """
    pg = connection.pgconn
    pg.enter_pipeline_mode()
    for batch in batches:
        for statement in batch:
            pg.send_query_params(statement.encode(), None)
        pg.pipeline_sync()
    incoming = select.poll()
    incoming.register(pg.socket, select.POLLIN)
    failures = []
    unfinished = len(batches)
    try:
        while unfinished:
            pg.flush()
            if pg.is_busy() and not incoming.poll(_WATCH_MS):
                on_wait()
            pg.consume_input()
            if pg.is_busy() or (result := pg.get_result()) is None:
                continue
            if result.status == ExecStatus.PIPELINE_SYNC:
                unfinished -= 1
            elif result.status == ExecStatus.FATAL_ERROR:
                failures.append(errors.error_from_result(result))
    except (KeyboardInterrupt, SystemExit):
        with suppress(psycopg.Error):
            connection.cancel_safe(timeout=CONNECT_SECONDS_MAX)
        raise
    pg.exit_pipeline_mode()
    if failures:
        raise failures[0]


def next_step(script: str, applied: int) -> Step:
    """Return the step that follows the first `applied` statements of a migration.

    A migration is divided into steps, so that indexes on existing tables can be built outside a transaction.
    """
    remaining = list(statements_of(script))[applied:]
    for position, statement in enumerate(remaining):
        new = _NEW_INDEX.match(statement)
        if new is None or new["table"] in new_tables(script):
            continue
        if position > 0:
            return Step(remaining[:position], None, is_last=False)
        return Step([statement], new["index"], is_last=len(remaining) == 1)
    return Step(remaining, None, is_last=True)


def new_tables(script: str) -> set[str]:
    """Return the names of the tables and views that a migration creates."""
    return set(_NEW_TABLE.findall(script))


def statements_of(script: str) -> Iterator[str]:
    """Split an SQL script into statements, and remove its comments."""
    statement = ""
    for token in _TOKEN.finditer(script + "\n;"):
        if token[0] == ";":
            if statement.strip():
                yield statement.strip()
            statement = ""
        elif not token[0].startswith("--"):
            statement += token[0]
