"""Backup and restore of SQLite store files. A backup can run while the store is in use; a restore cannot."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final

import apsw

from tessera.core.errors import Unavailable
from tessera.core.progress import ProgressCallback
from tessera.core.rows import Numbers
from tessera.storage import catalogue, store_files
from tessera.storage.sqlite import lock_holders
from tessera.storage.sqlite.connection import (
    DAMAGED,
    NOT_A_DATABASE,
    connect_read_only,
    force_closing,
    translate_error,
)
from tessera.storage.sqlite.lasting_locks import block_checkpoints, held
from tessera.storage.sqlite.migrate import APPLICATION_ID

BACKUP_PAGES_PER_STEP: Final = 1_024  # 4 KiB pages copied between progress reports

_FOREIGN = "this file is not a Tessera store: check the path"
_IN_USE = "the store is in use: stop every process that has it open, then restore{}"


@contextmanager
def translate_errors() -> Iterator[None]:
    """Convert SQLite and OS errors raised in the `with` block to `Unavailable`.

    The resulting error usually promises the caller that nothing was changed. Code in the block must therefore
    never leave a file half written.
    """
    try:
        with store_files.translate_os_errors():
            yield
    except apsw.Error as error:
        mapped = translate_error(error)
        if not isinstance(mapped, Unavailable):
            mapped = Unavailable(f"could not read or write the backup: {error}", definite=True)
        raise mapped from error


@contextmanager
def reading(backup: str) -> Iterator[None]:
    """Name the file `backup` in errors about what the `with` block reads, which would blame the store."""
    problems = {
        DAMAGED: "is damaged or incomplete: use another backup",
        NOT_A_DATABASE: "is damaged, or is not a SQLite database: check the path, or use another backup",
        _FOREIGN: "is not a Tessera store: check the path",
    }
    try:
        with translate_errors():
            yield
    except Unavailable as error:
        if error.detail not in problems:
            raise
        detail = f"nothing was restored because the backup {backup} {problems[error.detail]}"
        raise Unavailable(detail, definite=True) from error


def copy(source: str, target: str, on_progress: ProgressCallback) -> None:
    """Copy a consistent snapshot of a live store into an existing empty file.

    The copy is a single file, with no -wal or -shm file. The caller must sync the copy to disk.
    """
    with connect_read_only(source) as original, force_closing(apsw.Connection(target)) as copied:
        copied.execute("pragma synchronous = off")
        with block_checkpoints(held(source)), original:  # one read transaction for all steps
            if not _is_store(original):
                raise Unavailable(_FOREIGN, definite=True)
            with copied.backup("main", original, "main") as backup:
                while not backup.done:
                    backup.step(BACKUP_PAGES_PER_STEP)
                    on_progress("copy", backup.page_count - backup.remaining, backup.page_count)
    with force_closing(apsw.Connection(target)) as finished:
        finished.execute("pragma synchronous = off")  # the caller syncs the whole file before renaming it
        finished.execute("pragma journal_mode = delete").fetchall()  # in WAL mode, even readers would write


@dataclass(frozen=True, slots=True)
class PreviousState:
    """Values read from a store before a restore replaces it: counters, last timestamp, revoked API keys."""

    highest: int = 0
    last_instant: int = 0
    revoked: str = "[]"


class RestorePath:
    """The path that a backup is restored to. Subclasses handle paths where a file already exists."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.previous = PreviousState()
        self.moved_aside: str | None = None

    def put(self, new_file: str, crash_point: Callable[[str], object]) -> None:
        """Move `new_file`, which must already be synced to disk, to the store's path."""
        store_files.require_absent(self.path)
        store_files.remove_sidecars(self.path)  # SQLite would apply leftover sidecars to the new store
        crash_point("restore.placing")
        store_files.move_into_place(new_file, self.path, replace=False)


class LockedTarget(RestorePath):
    """An existing store that a restore is about to overwrite. The store is locked exclusively."""

    def __init__(self, path: str, connection: apsw.Connection) -> None:
        super().__init__(path)
        self._connection = connection
        with suppress(apsw.SQLError, apsw.CorruptError):  # the store is from an older version, or damaged
            self.previous = _previous_state(connection)

    def put(self, new_file: str, crash_point: Callable[[str], object]) -> None:
        """Replace the store's contents with those of `new_file`, in one transaction.

        `crash_point` is called just before and after the replacement, for tests.
        """
        with connect_read_only(new_file) as fresh:
            self._connection.execute("pragma synchronous = full")
            with self._connection.backup("main", fresh, "main") as backup:
                crash_point("restore.placing")
                backup.step(-1)
        crash_point("restore.placed")
        self._connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 0)


class DamagedTarget(RestorePath):
    """A restore destination that SQLite cannot read. Its files are renamed and kept."""

    def put(self, new_file: str, crash_point: Callable[[str], object]) -> None:
        """Move the damaged file aside, then move the new file into its place."""
        number = 1
        while os.path.lexists(aside := f"{self.path}.damaged-{number}"):
            number += 1
        os.link(self.path, aside)
        for suffix in store_files.SIDECARS:
            with suppress(FileNotFoundError):
                os.rename(self.path + suffix, aside + suffix)
        store_files.sync_directory_of(self.path)
        crash_point("restore.placing")
        store_files.move_into_place(new_file, self.path, replace=True)
        self.moved_aside = aside


@contextmanager
def target(path: str) -> Iterator[RestorePath]:
    """Lock `path` for a restore, and yield an object whose `put()` installs the backup there.

    `path` need not exist. If it does, it must be a store or a damaged file. Raises `Unavailable` if the store
    is in use, or if the file is another program's database.
    """
    if not os.path.lexists(path):
        yield RestorePath(path)
        return
    connection = apsw.Connection(path, flags=apsw.SQLITE_OPEN_READWRITE)
    connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)  # leave a damaged file untouched
    try:
        readable = _lock(connection, path)
        if readable:
            yield LockedTarget(path, connection)
    finally:
        connection.close(True)
    if not readable:
        yield DamagedTarget(path)


def _lock(connection: apsw.Connection, path: str) -> bool:
    """Lock the file exclusively. Return False if SQLite cannot read it."""
    try:
        connection.execute("pragma locking_mode = exclusive")
        connection.execute("begin exclusive")
        is_store_or_empty = _is_store(connection) or not connection.execute("pragma schema_version").get
        connection.execute("commit")
    except apsw.BusyError as error:
        raise Unavailable(_IN_USE.format(lock_holders.describe_others(path)), definite=True) from error
    except (apsw.NotADBError, apsw.CorruptError) as error:
        if lock_holders.held_by_others(path):
            raise Unavailable(_IN_USE.format(lock_holders.describe_others(path)), definite=True) from error
        return False
    if not is_store_or_empty:
        raise Unavailable(_FOREIGN, definite=True)
    return True


def is_store_file(path: str) -> bool:
    """Return True if `path` is the file of a Tessera store."""
    with suppress(apsw.Error), connect_read_only(path) as connection:
        return _is_store(connection)
    return False


def _is_store(connection: apsw.Connection) -> bool:
    """Return True if the file is a Tessera store. An empty file is not."""
    application_id = connection.execute("pragma application_id").get
    return bool(connection.execute("pragma schema_version").get) and application_id == APPLICATION_ID


def _previous_state(connection: apsw.Connection) -> PreviousState:
    statements = catalogue.load()
    row: Any = connection.execute(statements["numbers"].text).fetchall()[0]
    numbers = Numbers(*row)
    revoked = connection.execute(statements["revoked_keys"].text).get
    return PreviousState(numbers.highest, numbers.last_instant, str(revoked))
