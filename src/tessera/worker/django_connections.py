"""Release Django's connections, unless the application still depends on their sessions.

Only the thread that owns a connection may release it. Django then reconnects by itself, but a new session
lacks the old one's cursors, locks, settings and temporary tables. Whatever is not known to be harmless
therefore keeps the session until its attempt ends.

Importing this module changes Django, as `_install_hooks` lists. So `django_db.py` imports it only in an
application that uses Django's database layer.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import weakref
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial, partialmethod
from types import FrameType
from typing import Any, Final
from weakref import WeakSet

from asgiref.sync import SyncToAsync
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.db.backends.utils import CursorWrapper

from tessera.worker import activity
from tessera.worker.reports import log
from tessera.worker.stateless_sql import is_stateless

_local: Final = threading.local()
# These read the driver's connection without leaving state in it. Sentry looks up the database's name.
_STATELESS_READERS: Final = ("django.db.", "sentry_sdk.", "tessera.")


def release() -> None:
    """Release the idle connections of this thread, and then those of the async ORM's thread."""
    _release_own()
    # That thread runs its calls in order, so nothing needs to wait here behind another task's slow query.
    with suppress(RuntimeError):  # the interpreter is shutting down
        SyncToAsync.single_thread_executor.submit(_release_own)
    loop = asyncio._get_running_loop()
    if loop is not None and hasattr(loop, "__dict__"):  # wrap the loop's method, once
        vars(loop).setdefault("run_in_executor", partial(_run_in_executor, loop.run_in_executor))


def close() -> None:
    """Close this thread's connections, whatever their age."""
    _apply(_close, connections.all(initialized_only=True))


def _release_own() -> None:
    _apply(_release, connections.all(initialized_only=True))


def _apply(action: Callable[[Any], None], candidates: Iterable[Any]) -> None:
    """Call `action` on each open connection that is neither in a transaction nor shared between threads."""
    for connection in candidates:
        if connection.connection is None or connection.in_atomic_block or connection.allow_thread_sharing:
            continue
        try:
            action(connection)
        except Exception as error:  # it must not replace the outcome of a step or a task
            log.warning("could not release Django's connection %r: %s", connection.alias, error)


def _release(connection: Any) -> None:
    """Close or recycle a connection as Django would after a request, unless its session is still needed."""
    session = Session.of(connection)
    if session and session.has_running_owner:  # even if it is broken: the owner must notice its loss
        return
    if session is None or session.is_held or not connection.get_autocommit():
        if connection.errors_occurred and connection.get_autocommit() and not connection.is_usable():
            connection.close()
    elif session.has_state and getattr(connection, "pool", None):
        _close(connection)
    elif connection.settings_dict["AUTOCOMMIT"]:  # or else a new session would have another mode
        connection.close_if_unusable_or_obsolete()


def _close(connection: Any) -> None:
    session = Session.of(connection)
    if session and session.has_state and getattr(connection, "pool", None):
        connection.connection.close()  # the pool would pass its locks and settings on
    connection.close()


def _run_in_executor(run: Callable[..., Any], executor: object, func: Callable[..., Any], *args: Any) -> Any:
    """Make a handler's job release its own connections. A pool's thread cannot be addressed later."""
    is_pool = executor is None or type(executor) is ThreadPoolExecutor
    if is_pool and executor is not SyncToAsync.single_thread_executor and activity.current.get():
        return run(executor, _run_job, func, *args)
    return run(executor, func, *args)


def _run_job(function: Callable[..., Any], *args: Any) -> Any:
    _release_own()
    try:
        return function(*args)
    finally:
        _release_own()


class _Opened:
    """The connections of one thread, which are closed when it ends. A handler may start its own threads."""

    def __init__(self) -> None:
        self.by_alias: dict[str, Any] = {}
        weakref.finalize(self, _close_at_end, self.by_alias, threading.get_ident()).atexit = False


def _close_at_end(by_alias: dict[str, Any], thread: int) -> None:
    if threading.get_ident() == thread:  # a forked process discards the other threads' data
        _apply(_close, by_alias.values())


def _observe(connection: Any, **_: object) -> None:
    if connection in connections.all(initialized_only=True):
        session = Session.of(connection) or Session(connection)
        session.begin()
        if not hasattr(_local, "opened"):
            _local.opened = _Opened()
        _local.opened.by_alias[connection.alias] = connection


class Session:
    """Observes a connection as one of its execute wrappers.

    It notes who may have left state in the connection's session: handlers, or the application's other code.
    """

    def __init__(self, connection: Any) -> None:
        self._handlers: set[activity.Activity] = set()
        self._is_used_outside = False  # by code outside any handler
        self._connection = connection
        self._cursors: WeakSet[Any] = WeakSet()
        connection.execute_wrappers.insert(0, self)  # Django removes temporary wrappers from the end
        connection.create_cursor = partial(self._create_cursor, connection.create_cursor)

    @staticmethod
    def of(connection: Any) -> Session | None:
        """Return a connection's observer, or None if it was opened before the first attempt."""
        return next(
            (wrapper for wrapper in connection.execute_wrappers if isinstance(wrapper, Session)), None
        )

    def begin(self) -> None:
        """Note that the connection has a new session."""
        self._handlers.clear()
        self._is_used_outside = False
        self._cursors.clear()

    def keep(self) -> None:
        """Keep the session for the running code. A lost one gains no owners, so it is replaced in the end."""
        if getattr(self._connection.connection, "closed", False):
            return
        running = activity.current.get()
        if running is None:
            self._is_used_outside = True
        else:
            unfinished = {handler for handler in self._handlers if handler.runner is not None}
            self._handlers = unfinished | {running.handler or running}  # a step counts as its handler

    @property
    def has_state(self) -> bool:
        """True if any code may have left state in the session, even a handler that has ended."""
        return self._is_used_outside or bool(self._handlers)

    @property
    def has_running_owner(self) -> bool:
        """True if a running handler may rely on state in the session."""
        return any(handler.runner is not None for handler in self._handlers)

    @property
    def is_held(self) -> bool:
        """True if the application holds a cursor or a SQLite transaction, or has set the session up."""
        if self._is_used_outside or getattr(self._connection.connection, "in_transaction", False):
            return True
        return not all(getattr(cursor, "closed", False) for cursor in self._cursors)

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


def _note_reader(connection: Any, driver: object, reader: FrameType) -> None:
    """Keep a session if the application gets hold of the driver's connection, whose use cannot be seen."""
    module = reader.f_globals.get("__name__", "")
    if driver is not None and not module.startswith(_STATELESS_READERS):
        _keep(connection)


def _driver_of_connection(connection: Any) -> object:
    driver = vars(connection).get("connection")
    _note_reader(connection, driver, sys._getframe(1))
    return driver


def _driver_of_cursor(cursor: Any) -> object:
    if "connection" in vars(cursor):
        return vars(cursor)["connection"]
    driver = cursor.cursor.connection
    _note_reader(cursor.db, driver, sys._getframe(1))
    return driver


def _set_driver(holder: Any, driver: object) -> None:
    vars(holder)["connection"] = driver


def _delete_driver(holder: Any) -> None:
    del vars(holder)["connection"]


def _call_procedure(cursor: Any, call: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    _keep(cursor.db)
    return call(cursor, *args, **kwargs)


def _install_hooks() -> None:
    """Observe each new session, and the three ways to use one that bypass Django's execute wrappers."""
    BaseDatabaseWrapper.connection = property(_driver_of_connection, _set_driver, _delete_driver)
    CursorWrapper.connection = property(_driver_of_cursor, _set_driver, _delete_driver)
    CursorWrapper.callproc = partialmethod(_call_procedure, CursorWrapper.callproc)
    connection_created.connect(_observe)


_install_hooks()
