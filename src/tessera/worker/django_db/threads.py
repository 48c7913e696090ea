"""Release connections in the threads that own them, because Django lets no other thread do so."""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

from asgiref.sync import SyncToAsync
from django.db import connections
from django.db.backends.signals import connection_created

from tessera.worker import activity
from tessera.worker.django_connections import Session
from tessera.worker.reports import log

_local: Final = threading.local()


def release() -> None:
    """Release the idle connections of this thread, and then those of the async ORM's thread."""
    _release_own()
    # That thread runs its calls in order, so nothing needs to wait here behind another task's slow query.
    with suppress(RuntimeError):  # the interpreter is shutting down
        SyncToAsync.single_thread_executor.submit(_release_own)
    loop = asyncio._get_running_loop()
    if loop is not None and hasattr(loop, "__dict__"):
        vars(loop).setdefault("run_in_executor", partial(_run_in_executor, loop.run_in_executor))


def close() -> None:
    """Close this thread's connections, whatever their age."""
    _apply(_close, connections.all(initialized_only=True))


def _release_own() -> None:
    _apply(_release, connections.all(initialized_only=True))


def _apply(action: Callable[[Any], None], found: Iterable[Any]) -> None:
    for connection in found:
        if connection.connection is None or connection.in_atomic_block or connection.allow_thread_sharing:
            continue
        try:
            action(connection)
        except Exception as error:  # it must not replace the outcome of a step or a task
            log.warning("could not release Django's connection %r: %s", connection.alias, error)


def _release(connection: Any) -> None:
    session = Session.of(connection)
    if session and session.has_running_owner:  # even if it is broken: the owner must notice its loss
        return
    if session is None or session.is_held or not connection.get_autocommit():
        if connection.errors_occurred and connection.get_autocommit() and not connection.is_usable():
            connection.close()
    elif session.owners and getattr(connection, "pool", None):
        _close(connection)
    elif connection.settings_dict["AUTOCOMMIT"]:  # or else a new session would have another mode
        connection.close_if_unusable_or_obsolete()


def _close(connection: Any) -> None:
    session = Session.of(connection)
    if session and session.owners and getattr(connection, "pool", None):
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


connection_created.connect(_observe)
