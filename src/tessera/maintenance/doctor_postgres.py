"""Diagnose a PostgreSQL store and suggest fixes.

Each check yields `Advice(subject, level, finding, fix)`. The level is `fine`, `note` (worth knowing) or `act`
(needs action). `Facts` is what a probe of the server has found.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Any, Final

import psycopg
from msgspec.structs import replace

from tessera.core.runtime import Runtime
from tessera.maintenance import health, upgrade_steps
from tessera.maintenance.doctor import content_advice, diagnosis, overdue_advice, schema_advice
from tessera.maintenance.models import Advice, Diagnosis
from tessera.storage.postgres.connection import translate_error
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.migrate import FINISH_MOVE_HINT, MOVE_IN_PROGRESS
from tessera.storage.postgres.probe import Facts, probe
from tessera.storage.postgres.rows import Server

OLD_TRANSACTION_SECONDS: Final = 600  # warn about PostgreSQL transactions older than this


def doctor(url: str, runtime: Runtime) -> Diagnosis:
    """Check a PostgreSQL store's server settings, connections, schema and queues. Changes nothing."""
    facts = probe(url, runtime, health.time_figures, content_advice)
    found = diagnose(facts)
    if facts.refusal or facts.is_part or facts.schema is None or facts.schema > facts.schema_known:
        return found
    query = partial(_rows_of, url, runtime)
    store = upgrade_steps.StoreFacts(facts.schema, facts.schema_known, query, "with pg_dump")
    return replace(found, advice=[*found.advice, *upgrade_steps.of_store(store)])


def _rows_of(url: str, runtime: Runtime, name: str, params: dict[str, object]) -> list[Any]:
    """Run a statement outside a snapshot, because opening one needs the current schema."""
    try:
        with closing(Database(Dsn(url), runtime)) as database, closing(database.connect()[0]) as connection:
            statement = database.prepared[name]
            return [statement.make(row) for row in connection.execute(statement.text, statement.bind(params))]
    except psycopg.Error as error:
        raise translate_error(error) from error


def diagnose(facts: Facts) -> Diagnosis:
    """Turn the facts collected from a PostgreSQL server into a diagnosis."""
    advice = list(_check_reachable(facts))
    if facts.server is not None:
        advice += [
            *_check_durability(facts.server),
            *_check_standbys(facts.server),
            *_check_connections(facts.server),
            *_check_schema(facts),
        ]
    if facts.times is not None:
        advice += [*overdue_advice(facts.times), *facts.nouns]
    return diagnosis(facts.shown, advice, facts.times)


def _check_reachable(facts: Facts) -> Iterator[Advice]:
    if facts.refusal is not None:
        fix = "correct the cause on the server" if facts.server else "start the server, check the URL"
        yield Advice("database", "act", facts.refusal, f"{fix}, or choose another store with --store")
    else:
        assert facts.server is not None
        route = (
            "through a pooler (pool_mode=transaction)" if facts.is_pooled else "directly (pool_mode=session)"
        )
        syncs = (
            "" if facts.has_wal_functions else "; it withholds the WAL functions, so each sync writes a row"
        )
        yield Advice("database", "fine", f"PostgreSQL {facts.server.version} is reachable {route}{syncs}")


def _check_durability(server: Server) -> Iterator[Advice]:
    if server.syncs:
        yield Advice("safety", "fine", "the server flushes commits to disk")
    else:
        message = "the server has fsync off, so acknowledged writes may not survive a power cut"
        yield Advice("safety", "act", message, "set fsync = on in postgresql.conf and restart the server")


def _check_standbys(server: Server) -> Iterator[Advice]:
    if server.awaited is not None:
        message = (
            f"commits wait for a standby ({server.awaited}), but none is connected, so all writes are blocked"
        )
        fix = (
            "start the standby, or continue without it: remove it from synchronous_standby_names and "
            "run `select pg_reload_conf()`"
        )
        yield Advice("standbys", "act", message, fix)


def _check_connections(server: Server) -> Iterator[Advice]:
    message = f"{server.connections} of {server.connections_max} connections are in use"
    if server.connections > server.connections_max * 0.8:
        yield Advice(
            "connections", "act", message, "raise max_connections, lower pool_size, or run fewer nodes"
        )
    else:
        yield Advice("connections", "fine", message)
    if server.oldest_seconds > OLD_TRANSACTION_SECONDS:
        message = f"a transaction has been open for {server.oldest_seconds} s, which blocks vacuuming"
        yield Advice(
            "transactions", "act", message, "find it in pg_stat_activity by xact_start, and terminate it"
        )
    else:
        yield Advice("transactions", "fine", "no transaction has been open for long")


def _check_schema(facts: Facts) -> Iterator[Advice]:
    if facts.refusal is not None:
        return
    if facts.schema is not None and facts.is_part:
        yield Advice("store", "act", MOVE_IN_PROGRESS, FINISH_MOVE_HINT)
    else:
        yield schema_advice(facts.schema, facts.schema_known)
