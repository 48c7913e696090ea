"""Makes open stores safe across `fork()`.

SQLite keeps an in-memory record of the file locks that its process holds. A forked child inherits that record
but not the locks. If the child reopened the store, SQLite would assume that the child holds the parent's
locks. The child's writes would then be lost when the parent closes the store.

Each engine therefore pauses during a fork, and the child closes the inherited connections before anything
else runs. If an engine cannot pause, the child leaves that engine's connections open and must not open the
store's file.

A fork in C, as in uWSGI, is unannounced: Python's hooks do not run, so no engine pauses. The child cleans up
when it first uses Tessera. Its application had no hook in which to reopen a store, so the engine does that.
"""

from __future__ import annotations

import os
import threading
import weakref
from typing import Protocol

import apsw

from tessera.core.errors import Unavailable
from tessera.core.system.fork_detection import after_fork, notice_fork
from tessera.storage.store_files import identity

USED_BY_PARENT = "a forked process cannot use its parent's store: open the store again in the child"
TO_REOPEN = "the store has not been reopened since this process was forked"
_FORBIDDEN = (
    "this process was forked from one that had the store open and was using it: start a fresh process "
    "(spawn, not fork; in uWSGI, --lazy-apps) to open the store"
)


class ForkHooks(Protocol):
    """The methods that a storage engine provides to stay safe across `fork()`."""

    def before_fork(self) -> None:
        """Pause this storage engine, so that its connections are idle during the fork."""

    def after_fork_in_parent(self) -> None:
        """Resume the engine in the parent."""

    def after_fork_in_child(self) -> None:
        """Disable the child's copy of the storage engine, whose connections belong to the parent."""

    def after_unannounced_fork(self) -> None:
        """Give up the parent's connections in a child that was forked without `before_fork`."""


_open: weakref.WeakSet[ForkHooks] = weakref.WeakSet()
_paused: list[ForkHooks] = []
_fork_lock = threading.Lock()  # serializes forks from different threads
_forbidden: set[tuple[int, int]] = set()  # (device, inode) of the files that this process must not open


def register_fork_hooks(engine: ForkHooks) -> None:
    """Register an engine's fork hooks."""
    notice_fork()  # so that this engine is not taken for an inherited one
    _open.add(engine)


def abandon(connection: apsw.Connection) -> None:
    """In a forked child, close an idle inherited connection without checkpointing SQLite's WAL."""
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    connection.close(True)


def forbid_reopen(path: str, *connections: object) -> None:
    """In a forked child, refuse to open the store at `path` again, and never close `connections`.

    Call this if another thread was using `connections` during the fork. Closing them would harm the parent.
    While they stay open, SQLite's file locking does not work in the child, so a new connection would be
    unsafe.
    """
    keep_alive(*connections)
    file = identity(path)
    if file is not None:
        _forbidden.add(file)


def keep_alive(*objects: object) -> None:
    """Keep objects alive for the rest of the process, so that their finalizers never run."""
    import ctypes

    for obj in objects:
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(obj))


def check_not_forbidden(path: str) -> None:
    """Raise `Unavailable` if this process was forked while its parent was busy using the store at `path`."""
    notice_fork()
    if _forbidden and identity(path) in _forbidden:
        raise Unavailable(_FORBIDDEN, definite=True)


def _before() -> None:
    notice_fork()
    _fork_lock.acquire()
    for engine in list(_open):
        engine.before_fork()
        _paused.append(engine)


def _in_parent() -> None:
    while _paused:
        _paused.pop().after_fork_in_parent()
    _fork_lock.release()


def _in_child() -> None:
    global _fork_lock
    _fork_lock = threading.Lock()
    for engine in list(_open):
        if engine in _paused:
            engine.after_fork_in_child()
        else:
            engine.after_unannounced_fork()
    _paused.clear()


os.register_at_fork(before=_before, after_in_parent=_in_parent)
after_fork(_in_child)
