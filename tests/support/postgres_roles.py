"""A PostgreSQL role with a limited number of connections."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import psycopg


class Role:
    """The ordinary role that owns a database. `url` connects as that role, and `admin` is a superuser."""

    def __init__(self, dsn: str, admin: psycopg.Connection) -> None:
        self.admin = admin
        self.name = admin.info.dbname
        self.url = f"{dsn}&user={self.name}"

    def allow(self, connections: int) -> None:
        self.admin.execute(f"alter role {self.name} connection limit {connections}")

    def sessions(self, condition: str = "true") -> int:
        """Count the role's connections. The brief checks of slow statements have no application name."""
        query = "select count(*) from pg_stat_activity where usename = %s and application_name = 'tessera'"
        return self.admin.execute(f"{query} and {condition}", (self.name,)).fetchone()[0]


@contextmanager
def owner_of(dsn: str) -> Iterator[Role]:
    """Give an empty database to a new role."""
    with psycopg.connect(dsn, autocommit=True) as admin:
        role = Role(dsn, admin)
        admin.execute(f"create role {role.name} login")
        admin.execute(f"alter database {role.name} owner to {role.name}")
        yield role
