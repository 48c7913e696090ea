"""Recognize connections and sessions, without importing a library that the application has not loaded."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from importlib import import_module
from operator import attrgetter
from typing import Any, Final

from tessera.durable.inputs.objects import attributes_of, is_own_module
from tessera.durable.inputs.snapshot import Snapshot
from tessera.durable.transactions.writes import Observer

# By the package and name of a class or one of its bases.
_OBSERVERS: Final = {
    "aiosqlite.Connection": "sqlite.Sqlite",
    "asyncpg.Connection": "postgres.Asyncpg",
    "asyncpg.PoolConnectionProxy": "postgres.Asyncpg",
    "django.BaseDatabaseWrapper": "django.DjangoConnection",
    "psycopg.AsyncConnection": "postgres.AsyncPsycopg",
    "psycopg.Connection": "postgres.Psycopg",
    "psycopg2.connection": "postgres.Psycopg2",
    "sqlalchemy.AsyncSession": "sqlalchemy.OrmSession",
    "sqlalchemy.Session": "sqlalchemy.OrmSession",
    "sqlite3.Connection": "sqlite.Sqlite",
}
_HOLDERS: Final[dict[str, Callable[[Any], object]]] = {
    "psycopg.BaseCursor": attrgetter("connection"),
    "psycopg.BaseTransaction": attrgetter("connection"),
    "psycopg2.cursor": attrgetter("connection"),
    "sqlalchemy.AsyncConnection": lambda held: _driver_of(held.sync_connection),
    "sqlalchemy.Connection": lambda held: _driver_of(held),
    "sqlalchemy.async_scoped_session": lambda scoped: scoped() if scoped.registry.has() else None,
    "sqlalchemy.scoped_session": lambda scoped: scoped() if scoped.registry.has() else None,
    "sqlite3.Cursor": attrgetter("connection"),
}


def connections_in(inputs: Iterable[Snapshot], package: str) -> Iterator[object]:
    """Yield the connections and sessions among a step's inputs. `package` is that of the application."""
    for snapshot in inputs:
        for value in snapshot.objects:
            is_unread = id(value) not in snapshot.before and is_own_module(type(value).__module__, package)
            for each in (value, *attributes_of(value).values()) if is_unread else (value,):
                name = _known_name(each)
                if name in _HOLDERS:
                    yield _HOLDERS[name](each)
                elif name and not name.startswith("django."):
                    yield each


def observer_of(connection: object) -> Observer:
    """Return a new observer for a connection or a session."""
    path = _OBSERVERS.get(_known_name(connection), "")
    module, _, name = path.partition(".")
    return getattr(import_module(f"{__package__}.{module}"), name)(connection) if path else Observer()


def _driver_of(connection: Any) -> object:
    is_usable = connection is not None and not (connection.closed or connection.invalidated)
    return connection.connection.driver_connection if is_usable else None


def _known_name(value: object) -> str:
    kind: Any = type(value)
    return _known_base(kind)


@lru_cache(maxsize=1024)
def _known_base(kind: type) -> str:
    names = (f"{str(base.__module__).partition('.')[0]}.{base.__name__}" for base in kind.__mro__)
    return next((name for name in names if name in _OBSERVERS or name in _HOLDERS), "")
