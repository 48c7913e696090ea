"""Enqueues tasks inside an application's own database transaction, through the store's inbox.

The *inbox* is a table whose rows Tessera turns into tasks after that transaction has committed. A method that
returns an `Exchange` is a generator: it yields each `Query`, and its caller runs it and sends the `Reply`.

The connection may come from psycopg, SQLAlchemy or Django. A failed statement would abort the application's
transaction, so PostgreSQL's catalog is queried first to find out which statements will work.

Why: docs/decisions/postgres.md#applications-enqueue-through-an-inbox
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

import msgspec
import psycopg
from psycopg.rows import tuple_row

from tessera.core.errors import InvalidRequest
from tessera.storage.app_connections import (
    OWN_SQL,
    Endpoint,
    Exchange,
    Query,
    Reply,
    Visibility,
    is_sqlalchemy,
)
from tessera.storage.catalogue import fragment
from tessera.storage.port import CommitSummary
from tessera.storage.postgres.dsn import DEFAULT_PORT, Dsn
from tessera.storage.postgres.notifications import encoded
from tessera.storage.postgres.rows import InboxAddress
from tessera.storage.sqlite.migrate import newest_version

PARAMETER: Final = "$1"
READ_TABLES: Final = (
    "briefs", "inbox", "keys", "lanes", "migrations", "queues", "record_heads", "records", "removed_tasks",
    "task_edits", "tasks",
)  # fmt: skip
# Each statement takes all its parameters as one JSON text, `{given}`.
_GIVEN: Final = f"cast(cast({PARAMETER} as text) as json)"
_NOW: Final = "cast(extract(epoch from clock_timestamp()) * 1000000 as bigint)"
_VIEW_HASH: Final = fragment("view_key_hash", "g.key_sha256")
# The channel is that of the statement `session`.
_STORES: Final = """
select cast(coalesce(json_agg(s), '[]') as text) from (
  select current_database() as database, n.nspname as name, quote_ident(n.nspname) as schema,
    n.nspname in ('public', coalesce(current_schema(), '')) as is_default,
    concat('tessera', (select hashtext(n.nspname) & 2147483647 from pg_type t
      where t.typname = 'own_locks' and t.typnamespace = n.oid and n.nspname <> 'public')) as channel,
    (select count(*) from pg_class t where t.relnamespace = n.oid and has_table_privilege(t.oid, 'select')
      and t.relname = any (array(select cast(json_array_elements_text({given}) as name)))) as readable,
    current_setting('transaction_isolation') = 'read committed' as is_current
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
  where c.relname = 'count_slots'
    and exists (select from pg_class t where t.relname = 'inbox' and t.relnamespace = n.oid)) s"""
# It returns no row for a store that could not be opened.
_STORE_ID: Final = """
select words from json_to_record({given}) g (newest int), {schema}.meta
where name = 'store_id' and not exists (select from {schema}.meta where name = 'moving')"""
_UNLESS_NEWER: Final = " and not exists (select from {schema}.migrations where version > g.newest)"
# One snapshot shows a task either in the inbox or in its queue. Serializable transactions must not read the
# inbox, because they all write to it and would abort each other. No serializable one writes the other tables.
_FACTS: Final = """
with g as materialized (select * from json_to_record({given})
  g (queue text, task_id text, packed_ids json, key_sha256 text, signatures json))
select cast(json_build_object(
  'now', {now},
  'queue', (select to_json(q) from {schema}.queues q where q.name = g.queue),
  'key', (select to_json(k) from (select *, cast(key_sha256 <> g.key_sha256 as int) as is_view
    from {schema}.keys where key_sha256 in (g.key_sha256, {view_hash})) k),
  'signatures', (select r.value from {schema}.record_heads h
    join {schema}.records r using (store, key, version)
    where h.store = g.signatures ->> 0 and h.key = g.signatures ->> 1),
  'undelivered', case when g.task_id is not null
    and current_setting('transaction_isolation') <> 'serializable'
    then (select i.payload from {schema}.inbox i where i.task_id = g.task_id
      and (i.action is not null or i.problem like 'needs %') order by i.number limit 1) end,
  'tasks', {tasks}) as text) from g"""
_TASKS: Final = """(
  select coalesce(json_object_agg(j.key, found.task), '{{}}') from json_each_text(g.packed_ids) j, lateral (
    select json_build_object(
      'queue', to_json(q), 'kind', l.kind, 'labels', t.labels, 'cancel_reason', t.cancel_reason,
      'was_in_queue', (select count(*) > 0 from {schema}.task_edits e join {schema}.queues w using (queue)
        where e.serial = t.serial and w.name = g.queue),
      'brief', (select b.brief from {schema}.briefs b where b.serial = t.serial and j.key = g.task_id),
      'original_brief', (select e.brief from {schema}.task_edits e
        where e.serial = t.serial and j.key = g.task_id and e.brief is not null
        order by e.edit limit 1)) as task
    from {schema}.tasks t join {schema}.lanes l using (lane) join {schema}.queues q on q.queue = t.queue
    where t.task_id = j.key
    union all
    select json_build_object('queue', to_json(q))
    from {schema}.removed_tasks r join {schema}.lanes l using (lane) join {schema}.queues q using (queue)
    where r.task = decode(j.value, 'hex')
    limit 1) found)"""
# It returns a row only in the right store. A copy of the database has the same store id, so the database's
# name is compared too. The id is invisible if this call created the store after the transaction's snapshot.
_INSERT: Final = """
with given as (
  select g.* from json_to_record({given})
    g (database text, store_id text, channel text, notice text, entries json)
  where g.database = current_database()
    and not exists (select from {schema}.meta where name = 'store_id' and words <> g.store_id)),
inserted as (
  insert into {schema}.inbox (task_id, payload, key_id, created_at, action, problem, layout)
  select e.task_id, e.payload, e.key_id, coalesce(e.created_at, {now}), e.action, e.problem, e.layout
  from given, json_to_recordset(given.entries)
    e (task_id text, payload text, key_id text, created_at bigint, action text, problem text, layout text))
select cast(pg_notify(channel, notice) as text) from given"""


def run_query(connection: Any, query: Query) -> Reply:
    """Run a statement on a synchronous connection, without committing."""
    with _advising(query):
        if is_sqlalchemy(connection):
            statement = _for_sqlalchemy(query)
            value = connection.execute(statement).scalar()
            if hasattr(connection, "get_bind"):  # a session
                connection = connection.connection(bind_arguments={"clause": statement})
            url = connection.engine.url
            named = Endpoint(url.host, url.port or DEFAULT_PORT, url.database) if url.host else None
            return Reply(value, _endpoint(connection.connection.driver_connection) or named)
        if isinstance(connection, psycopg.Connection):  # its own cursors may expect `$1`
            with psycopg.Cursor(connection, row_factory=tuple_row) as cursor:
                cursor.execute(_for_cursors(query), [query.given], prepare=False)
                return Reply(_value(cursor.fetchone()), _endpoint(connection))
        with connection.cursor() as cursor:
            cursor.execute(_for_cursors(query), [query.given])
            return Reply(_value(cursor.fetchone()), _endpoint(getattr(cursor, "connection", None)))


async def run_query_async(connection: Any, query: Query) -> Reply:
    """Run a statement on an asynchronous connection, without committing."""
    if is_sqlalchemy(connection):
        unscoped = connection() if callable(connection) else connection
        return await unscoped.run_sync(run_query, query)
    with _advising(query):
        async with psycopg.AsyncCursor(connection, row_factory=tuple_row) as cursor:
            await cursor.execute(_for_cursors(query), [query.given], prepare=False)
            return Reply(_value(await cursor.fetchone()), _endpoint(connection))


class _Store(msgspec.Struct, frozen=True):
    """A store that the catalog lists. `schema` is its `name`, quoted for SQL."""

    database: str
    name: str
    schema: str
    is_default: bool
    channel: str
    readable: int
    is_current: bool

    @property
    def may_read(self) -> bool:
        return self.readable == len(READ_TABLES)


class PostgresInbox:
    """The `AppInbox` of the store at a URL. It remembers the store's address."""

    run = staticmethod(run_query)
    run_async = staticmethod(run_query_async)

    def __init__(self, url: str) -> None:
        self._dsn = Dsn(url)
        self._address: InboxAddress | None = None

    def locate(self, opened: Callable[[], Any]) -> Exchange[Visibility]:
        """Find the store. Call `opened` for its engine only if the connection cannot identify it."""
        reply: Reply = yield self._query(_STORES, READ_TABLES, schema="")
        stores = msgspec.json.decode(str(reply.value), type=list[_Store])
        address = self._address or (yield from self._identify(stores, reply.endpoint))
        self._address = address = address or opened().inbox_address()
        for store in stores:
            if (store.database, store.schema) == (address.database, address.schema):
                return Visibility(store.may_read, store.is_current)
        return Visibility()

    def facts(self, wanted: Any) -> Exchange[str]:
        """Return the JSON of the `StoreSnapshot` in `queue/inbox`."""
        assert self._address is not None
        sql = _FACTS.replace("{tasks}", _TASKS if wanted.packed_ids else "json_build_object()")
        reply = yield self._query(sql, wanted, self._address.schema)
        return str(reply.value)

    def insert(self, entries: Sequence[Any], queue: str) -> Exchange[None]:
        """Add rows to the inbox, and wake the queue's workers if the transaction commits."""
        assert self._address is not None
        notice = encoded(CommitSummary(ready=frozenset([queue]), tasks=len(entries)), node="")
        parameters = dict(msgspec.structs.asdict(self._address), notice=notice, entries=entries)
        reply = yield self._query(_INSERT, parameters, self._address.schema)
        if reply.value is None:
            raise InvalidRequest(
                f"connection: it does not see the app's store, which is in the database "
                f"{self._address.database}: use that database"
            )

    def _identify(self, stores: list[_Store], endpoint: Endpoint | None) -> Exchange[InboxAddress | None]:
        """Return the address of the store that the URL names, or None if only opening it can show that."""
        if path := self._dsn.search_path(os.environ.get("PGOPTIONS", "")):
            first = path.split(",")[0].strip()
            named = [store for store in stores if first in (store.schema, f'"{store.name}"')]
        else:
            named = [store for store in stores if store.is_default and len(stores) == 1]
        if not (named and endpoint and self._dsn.leads_to(*endpoint)):
            return None
        (store,) = named
        sql = _STORE_ID + _UNLESS_NEWER if store.may_read else _STORE_ID
        reply = yield self._query(sql, {"newest": newest_version()}, store.schema)
        return InboxAddress(store.database, store.schema, reply.value, store.channel) if reply.value else None

    def _query(self, sql: str, given: object, schema: str) -> Query:
        advice = (
            f"To enqueue a task, `connection` must be in the PostgreSQL database of {self._dsn.shown}, "
            "with a role that may insert into the store's table `inbox` and read `meta`. In a test, use "
            "tessera.testing.capture_tasks."
        )
        text = OWN_SQL + sql.format(schema=schema, given=_GIVEN, now=_NOW, view_hash=_VIEW_HASH)
        return Query(text, msgspec.json.encode(given).decode(), advice)


def _for_cursors(query: Query) -> str:
    return query.sql.replace("%", "%%").replace(PARAMETER, "%s", 1)


def _for_sqlalchemy(query: Query) -> Any:
    from sqlalchemy import text

    return text(query.sql.replace(":", r"\:").replace(PARAMETER, ":given", 1)).bindparams(given=query.given)


def _value(row: Any) -> str | None:
    if row is None:
        return None
    (value,) = row.values() if isinstance(row, dict) else row
    return value.decode() if isinstance(value, bytes) else value  # bytes in the encoding SQL_ASCII


def _endpoint(driver: Any) -> Endpoint | None:
    """Return where a driver's connection leads, or None if it does not show that."""
    with suppress(AttributeError):
        return Endpoint(driver.info.host, int(driver.info.port), driver.info.dbname)
    with suppress(AttributeError, TypeError, ValueError):  # asyncpg has no public interface for this
        host, port = driver._addr.split("/.s.PGSQL.") if isinstance(driver._addr, str) else driver._addr
        return Endpoint(host, int(port), driver._params.database)
    return None


@contextmanager
def _advising(query: Query) -> Iterator[None]:
    """Add advice to a driver's error. Its type stays, because applications retry by type."""
    try:
        yield
    except Exception as error:
        error.add_note(query.advice)
        raise
