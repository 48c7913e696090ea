"""Backup and restore of SQLite store files. A backup can run while the store is in use; a restore cannot."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import apsw

from tessera.core.errors import Unavailable
from tessera.core.limits import BACKUP_PAGES_PER_STEP
from tessera.core.rows import Numbers
from tessera.storage import catalogue, store_files
from tessera.storage.sqlite import lock_holders
from tessera.storage.sqlite.connection import connect_to_look, refusal_of
from tessera.storage.sqlite.lasting_locks import held, nothing_moves
from tessera.storage.sqlite.migrate import APPLICATION_ID

Tell = Callable[[str, int, int], None]
_FOREIGN = "this file is not a Tessera store: check the path"
_USED = "the store is in use: stop every process that has it open, then restore{}"


@contextmanager
def refusals() -> Iterator[None]:
    """Convert SQLite and OS errors to `Unavailable`. Backup and restore never leave a file half changed."""
    try:
        with store_files.told():
            yield
    except apsw.Error as error:
        refusal = refusal_of(error)
        if not isinstance(refusal, Unavailable):
            refusal = Unavailable(f"could not read or write the backup: {error}", definite=True)
        raise refusal from error


def copy(source: str, target: str, tell: Tell) -> None:
    """Copy a consistent snapshot of a live store into an existing empty file.

    The result is a single file without sidecars. The caller must sync it.
    """
    ours, copied = connect_to_look(source), apsw.Connection(target)
    try:
        copied.execute("pragma synchronous = off")
        with nothing_moves(held(source)), ours:  # one read transaction for all steps
            if not _is_store(ours):
                raise Unavailable(_FOREIGN, definite=True)
            with copied.backup("main", ours, "main") as backup:
                while not backup.done:
                    backup.step(BACKUP_PAGES_PER_STEP)
                    tell("copy", backup.page_count - backup.remaining, backup.page_count)
    finally:
        ours.close(True)
        copied.close(True)
    settled = apsw.Connection(target)
    try:
        settled.execute("pragma synchronous = off")  # the caller syncs the whole file before renaming it
        settled.execute("pragma journal_mode = delete").fetchall()  # in WAL mode, even readers would write
    finally:
        settled.close(True)


@dataclass(frozen=True, slots=True)
class Outlived:
    """The counters, last timestamp and revoked API keys of a store that a restore is about to replace."""

    highest: int = 0
    last_instant: int = 0
    revoked: str = "[]"


class Target:
    """A restore destination where no file exists yet."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.outlived = Outlived()
        self.moved_aside: str | None = None

    def put(self, made: str, reach: Callable[[str], object]) -> None:
        """Move the synced file to the store's path."""
        store_files.refuse_taken(self.path)
        for end in store_files.SIDECARS:  # SQLite would apply leftover sidecars to the new store
            with suppress(FileNotFoundError):
                os.unlink(self.path + end)
        reach("restore.placing")
        store_files.put_in_place(made, self.path, replace=False)


class Held(Target):
    """A restore destination that is an existing store, under an exclusive lock."""

    def __init__(self, path: str, connection: apsw.Connection) -> None:
        super().__init__(path)
        self._connection = connection
        with suppress(apsw.SQLError, apsw.CorruptError):  # the store is from an older version, or damaged
            self.outlived = _outlived(connection)

    def put(self, made: str, reach: Callable[[str], object]) -> None:
        """Replace the store's contents atomically, in one transaction."""
        fresh = connect_to_look(made)
        try:
            self._connection.execute("pragma synchronous = full")
            with self._connection.backup("main", fresh, "main") as backup:
                reach("restore.placing")
                backup.step(-1)
        finally:
            fresh.close(True)
        reach("restore.placed")
        self._connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 0)


class Damaged(Target):
    """A restore destination that SQLite cannot read. The file and its sidecars are kept under another
    name.
    """

    def put(self, made: str, reach: Callable[[str], object]) -> None:
        """Move the damaged file aside, then move the new file into its place."""
        number = 1
        while os.path.lexists(aside := f"{self.path}.damaged-{number}"):
            number += 1
        os.link(self.path, aside)
        for end in store_files.SIDECARS:
            with suppress(FileNotFoundError):
                os.rename(self.path + end, aside + end)
        store_files.sync_folder_of(self.path)
        reach("restore.placing")
        store_files.put_in_place(made, self.path, replace=True)
        self.moved_aside = aside


@contextmanager
def target(path: str) -> Iterator[Target]:
    """Lock the destination of a restore and yield the matching `Target`.

    Raises `Unavailable` if the store is in use, or if the file is another program's database.
    """
    if not os.path.lexists(path):
        yield Target(path)
        return
    connection = apsw.Connection(path, flags=apsw.SQLITE_OPEN_READWRITE)
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)  # leave a damaged file untouched
    try:
        readable = _lock(connection, path)
        if readable:
            yield Held(path, connection)
    finally:
        connection.close(True)
    if not readable:
        yield Damaged(path)


def _lock(connection: apsw.Connection, path: str) -> bool:
    """Lock the file exclusively. Return False if SQLite cannot read it."""
    try:
        connection.execute("pragma locking_mode = exclusive")
        connection.execute("begin exclusive")
        ours = _is_store(connection) or not connection.execute("pragma schema_version").get
        connection.execute("commit")
    except apsw.BusyError as error:
        raise Unavailable(_USED.format(lock_holders.told_of(path)), definite=True) from error
    except (apsw.NotADBError, apsw.CorruptError) as error:
        if lock_holders.held_by_others(path):
            raise Unavailable(_USED.format(lock_holders.told_of(path)), definite=True) from error
        return False
    if not ours:
        raise Unavailable(_FOREIGN, definite=True)
    return True


def _is_store(connection: apsw.Connection) -> bool:
    """Return True if the file is a Tessera store. An empty file is not."""
    found = connection.execute("pragma application_id").get
    return bool(connection.execute("pragma schema_version").get) and found == APPLICATION_ID


def _outlived(connection: apsw.Connection) -> Outlived:
    statements = catalogue.load()
    row: Any = connection.execute(statements["numbers"].text).fetchall()[0]
    numbers = Numbers(*row)
    revoked = connection.execute(statements["revoked_keys"].text).get
    return Outlived(numbers.highest, numbers.last_instant, str(revoked))
