"""Track whether the application still depends on the session behind one of Django's connections.

Django reconnects by itself, but a new session lacks the old one's cursors, locks, settings and temporary
tables. Whatever is not known to be harmless therefore keeps the session until its attempt ends. That includes
any use of the driver's connection, which Django does not report, so importing this module adds hooks for it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial, partialmethod
from typing import Any, Final
from weakref import WeakSet

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from tessera.worker import activity
from tessera.worker.django_db.stateless_sql import is_stateless

# These read the driver's connection without leaving state in it. Sentry looks up the database's name.
_STATELESS_READERS: Final = ("django.db.", "sentry_sdk.", "tessera.")


class Session:
    """Observes a connection as one of its execute wrappers.

    Attributes:
        owners: The handlers that may have left state in the session. None stands for all other code.
    """

    def __init__(self, connection: Any) -> None:
        self.owners: set[activity.Activity | None] = set()
        self._connection = connection
        self._cursors: WeakSet[Any] = WeakSet()
        connection.execute_wrappers.insert(0, self)  # Django removes temporary wrappers from the end
        connection.create_cursor = partial(self._create_cursor, connection.create_cursor)

    @staticmethod
    def of(connection: Any) -> Session | None:
        """Return a connection's observer, or None if it was opened before the first attempt."""
        return next((each for each in connection.execute_wrappers if isinstance(each, Session)), None)

    def begin(self) -> None:
        """Note that the connection has a new session."""
        self.owners.clear()
        self._cursors.clear()

    def keep(self) -> None:
        """Keep the session for the running code. A lost one gains no owners, so it is replaced in the end."""
        if not getattr(self._connection.connection, "closed", False):
            running = activity.current.get()
            self.owners = {each for each in self.owners if each is None or each.runner}
            self.owners.add(running and (running.handler or running))

    @property
    def has_running_owner(self) -> bool:
        """True if a running handler may rely on state in the session."""
        return any(each and each.runner for each in self.owners)

    @property
    def is_held(self) -> bool:
        """True if the application holds a cursor or a SQLite transaction, or has set the session up."""
        if None in self.owners or getattr(self._connection.connection, "in_transaction", False):
            return True
        return not all(getattr(each, "closed", False) for each in self._cursors)

    def __call__(self, execute: Callable[..., Any], sql: object, *arguments: Any) -> Any:
        """Execute a statement, and note whether its effect may last for the session."""
        try:
            return execute(sql, *arguments)
        finally:
            if not (isinstance(sql, str) and is_stateless(sql, self._connection.vendor)):
                self.keep()

    def _create_cursor(self, create: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        cursor = create(*args, **kwargs)
        with suppress(TypeError):  # a driver may not support weak references
            self._cursors.add(cursor)
        return cursor


def _keep(connection: Any) -> None:
    if activity.current.get() and (session := Session.of(connection)):
        session.keep()


def _lend(connection: Any, driver: object) -> object:
    """Return a driver's connection from a property, and keep its session if the application reads that."""
    reader = sys._getframe(2).f_globals.get("__name__", "")
    if driver is not None and not reader.startswith(_STATELESS_READERS):
        _keep(connection)
    return driver


def _call_procedure(cursor: Any, call: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    _keep(cursor.db)
    return call(cursor, *args, **kwargs)


BaseDatabaseWrapper.connection = property(
    lambda self: _lend(self, vars(self).get("connection")),
    lambda self, driver: vars(self).update(connection=driver),
    lambda self: vars(self).pop("connection"),
)
CursorWrapper.connection = property(
    lambda self: (
        vars(self)["connection"] if "connection" in vars(self) else _lend(self.db, self.cursor.connection)
    ),
    lambda self, value: vars(self).update(connection=value),
    lambda self: vars(self).pop("connection"),
)
CursorWrapper.callproc = partialmethod(_call_procedure, CursorWrapper.callproc)
