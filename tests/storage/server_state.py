"""Query and configure a PostgreSQL server as another client."""

from __future__ import annotations

from typing import Any

import psycopg

from tessera.core.runtime import real_runtime
from tests.system.chaos.cluster import Cluster

OTHERS = "select from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()"


def sql(dsn: str, statement: str) -> list[Any]:
    """Run SQL as another client, and return the first column."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        cursor = connection.execute(statement.encode())
        return [row[0] for row in cursor] if cursor.description else []


POLL_SECONDS = 0.05


def wait_for_standbys(server: Cluster, names: str) -> None:
    """Set `synchronous_standby_names`, and wait until the setting takes effect."""
    server.ask(f"alter system set synchronous_standby_names = '{names}'")
    server.ask("select pg_reload_conf()")
    while server.ask("show synchronous_standby_names") != [(names,)]:
        real_runtime().sleep(POLL_SECONDS)
