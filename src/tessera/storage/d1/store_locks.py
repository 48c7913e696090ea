"""Expiring locks on a D1 store, each held by one process at a time."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import IntEnum
from typing import Final

from tessera.core.errors import TesseraError, Unavailable
from tessera.storage.d1.database import Database
from tessera.storage.d1.statements import bind_named

HELD_SECONDS: Final = 60  # a lock expires this long after its last renewal
_RENEW_SECONDS: Final = 15


class Hold(IntEnum):
    """The kind of lock on a whole store. `WRITING` blocks other writers, and `COPYING` does not."""

    WRITING = 1  # blocks other processes' writes
    COPYING = 2  # other processes may write, and triggers record their changes


@contextmanager
def lock_store(database: Database, hold: Hold = Hold.WRITING) -> Iterator[None]:
    """Hold a store lock for the duration of a `with` block, renewing the lock in the background.

    Raises `Unavailable` on entry if another process has the lock, and on exit if the lock has expired.
    """
    if not _acquire_lock(database, "hold", hold):
        raise Unavailable("another process is copying or verifying this store: wait for it", definite=True)
    done = threading.Event()
    renewing = threading.Thread(
        target=_renew_lock, args=(database, hold, done), name="tessera-hold", daemon=True
    )
    renewing.start()
    try:
        yield
        if not _acquire_lock(database, "keep_hold", hold):
            raise Unavailable(
                "could not finish copying or verifying the store: D1 was unreachable for so long that "
                "this process lost its lock; try again",
                definite=True,
            )
    finally:
        done.set()
        renewing.join()
        database.ask([bind_named("let_go", hold=hold, holder=database.node)])


def _acquire_lock(database: Database, name: str, hold: Hold) -> bool:
    statement = bind_named(name, hold=hold, holder=database.node, seconds=HELD_SECONDS)
    return bool(database.ask([statement]).rows[0])


def _renew_lock(database: Database, hold: Hold, done: threading.Event) -> None:
    while not done.wait(_RENEW_SECONDS):
        with suppress(TesseraError):  # the next renewal is still in time
            _acquire_lock(database, "keep_hold", hold)
