"""Recognize connections and sessions, without importing a library that the application has not loaded.

An `Observer` finds out whether a step has left a write uncommitted on one of them. A *driver* is the
low-level connection, such as psycopg's, that a library such as SQLAlchemy wraps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from importlib import import_module
from operator import attrgetter
from typing import Any, Final

from tessera.durable.inputs.objects import attributes_of, is_own_module
from tessera.durable.inputs.snapshot import Snapshot

# The module and class of each observer, by the package and name of a connection's class or one of its bases.
_OBSERVERS: Final = {
    "aiosqlite.Connection": "sqlite.Sqlite",
    "asyncpg.Connection": "postgres.Asyncpg",
    "asyncpg.PoolConnectionProxy": "postgres.Asyncpg",
    "django.BaseDatabaseWrapper": "django.DjangoConnection",
    "psycopg.AsyncConnection": "postgres.Psycopg",
    "psycopg.Connection": "postgres.Psycopg",
    "psycopg2.connection": "postgres.Psycopg2",
    "sqlalchemy.AsyncSession": "sqlalchemy.OrmSession",
    "sqlalchemy.Connection": "sqlalchemy.CoreConnection",
    "sqlalchemy.Session": "sqlalchemy.OrmSession",
    "sqlite3.Connection": "sqlite.Sqlite",
}
# How to get the connection of an object that holds one.
_HOLDERS: Final[dict[str, Callable[[Any], object]]] = {
    "psycopg.BaseCursor": attrgetter("connection"),
    "psycopg.BaseTransaction": attrgetter("connection"),
    "psycopg2.cursor": attrgetter("connection"),
    "sqlalchemy.AsyncConnection": attrgetter("sync_connection"),
    "sqlalchemy.async_scoped_session": lambda scoped: scoped() if scoped.registry.has() else None,
    "sqlalchemy.scoped_session": lambda scoped: scoped() if scoped.registry.has() else None,
    "sqlite3.Cursor": attrgetter("connection"),
}


class Observer:
    """Observes one connection or session during a step. This base class sees nothing, for unknown drivers.

    Attributes:
        is_async: True if its coroutines need an event loop.
        compares_state: True if it cannot distinguish overlapping steps, which then share it.
    """

    is_async = False
    compares_state = True

    def drivers(self) -> list[object]:
        """Return the drivers' connections to PostgreSQL that it currently uses."""
        return []

    def is_joined(self) -> bool:
        """Return True for a session whose commits only end a part of a connection's transaction."""
        return False

    def in_transaction(self) -> bool:
        """Return True if a transaction is known to be open."""
        return False

    def start(self) -> None:
        """Note the state before the step runs."""

    async def finish(self) -> bool:
        """Return True if there is an uncommitted write since `start` that no reported statement shows."""
        return False

    def stop(self) -> None:
        """Undo what `start` has set up."""


def candidates_in(inputs: Iterable[Snapshot], package: str) -> Iterator[object]:
    """Yield the connections, sessions and cursors among a step's inputs. `package` is the application's."""
    for snapshot in inputs:
        for value in snapshot.objects:
            yield from filter(is_known, [value] if id(value) in snapshot.before else parts_of(value, package))


def parts_of(value: object, package: str) -> list[object]:
    """Return an object, with its attributes if it is of one of the application's classes."""
    is_own = is_own_module(type(value).__module__, package)
    return [value, *attributes_of(value).values()] if is_own else [value]


def is_known(value: object) -> bool:
    """Return True for a connection, a session or a cursor. Django's are found in another way."""
    name = _known_name(value)
    return bool(name) and not name.startswith("django.")


def connection_of(candidate: object) -> object:
    """Return the connection or session that an object is or holds."""
    holder = _HOLDERS.get(_known_name(candidate))
    return holder(candidate) if holder else candidate


def observer_of(connection: object) -> Observer:
    """Return a new observer for a connection or a session."""
    path = _OBSERVERS.get(_known_name(connection))
    if path is None:
        return Observer()
    module, _, name = path.partition(".")  # imported only now, because it may import the library
    return getattr(import_module(f"{__package__}.{module}"), name)(connection)


class Wrapper(Observer):
    """Observes a library's connection, which may replace the driver's or return it to a pool."""

    def __init__(self, driver: Callable[[], object]) -> None:
        self._find_driver = driver
        self._driver = driver()
        self._observer = observer_of(self._driver)

    def drivers(self) -> list[object]:
        """Return the driver's connection, if it leads to PostgreSQL."""
        return self._current().drivers()

    def in_transaction(self) -> bool:
        """Return True if the driver has a transaction."""
        return self._current().in_transaction()

    def start(self) -> None:
        """Note the state of SQLite. For PostgreSQL, the library reports the statements."""
        if not self.drivers():
            self._observer.start()

    async def finish(self) -> bool:
        """Return True if the step has left a write uncommitted in SQLite."""
        return not self.drivers() and await self._observer.finish()

    def _current(self) -> Observer:
        if self._driver is not (driver := self._find_driver()):
            self._observer = observer_of(driver)
            self._driver = driver
        return self._observer


def _known_name(value: object) -> str:
    kind: Any = type(value)
    return _known_base(kind)


@lru_cache(maxsize=1024)
def _known_base(kind: type) -> str:
    names = (f"{str(base.__module__).partition('.')[0]}.{base.__name__}" for base in kind.__mro__)
    return next((name for name in names if name in _OBSERVERS or name in _HOLDERS), "")
