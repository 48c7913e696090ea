"""Inspects a store's file for `tessera doctor`, without changing it. Works on damaged files too."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any

import apsw
from msgspec import Struct

from tessera.storage import catalogue, disk_checks, store_files
from tessera.storage.sqlite import lasting_locks, lock_holders
from tessera.storage.sqlite.connection import connect_read_only, translate_error
from tessera.storage.sqlite.migrate import APPLICATION_ID, migrations

_DAMAGE_MAX = 5  # the most integrity errors to report


class Facts(Struct, frozen=True):
    """What `tessera doctor` found out about a store's file.

    A field keeps its default if its check could not be run.
    """

    exists: bool
    is_file: bool = False
    readable: bool = False
    writable: bool = False
    folder_exists: bool = True
    folder_writable: bool = False
    left_behind: list[str] = []  # temporary files from interrupted copies
    unwritable: str | None = None  # why this user cannot write the files
    refusal: str | None = None  # why SQLite cannot open the file
    is_unreadable: bool = False  # the contents are corrupt or not SQLite
    is_store: bool | None = None
    schema: int | None = None
    schema_known: int = 0
    damage: list[str] = []
    locked: bool = False  # another process held the write lock for the whole wait
    holders: lock_holders.Holders = lock_holders.Holders()
    has_lasting_locks: bool = True
    sqlite: str = ""  # the SQLite version
    file_system_risk: str | None = None  # why the file system can lose writes


def probe(path: str, timeout_ms: int) -> Facts:
    """Inspect the store at `path`, waiting up to `timeout_ms` milliseconds for its write lock."""
    directory = store_files.directory_of(path)
    facts: dict[str, Any] = {
        "exists": os.path.lexists(path),
        "is_file": os.path.isfile(path),
        "readable": os.access(path, os.R_OK),
        "writable": os.access(path, os.W_OK),
        "folder_exists": directory.is_dir(),
        "folder_writable": os.access(directory, os.W_OK),
        "schema_known": len(migrations()),
        "holders": lock_holders.holders(path),
        "sqlite": apsw.sqlite_lib_version(),
        "file_system_risk": disk_checks.file_system_risk(path),
    }
    with suppress(OSError):
        facts["left_behind"] = sorted(
            str(file) for file in directory.glob("*.partial") if file.name.startswith(os.path.basename(path))
        )
    if facts["is_file"] and facts["readable"] and not facts["holders"].other_name:
        with suppress(OSError):
            facts["has_lasting_locks"] = lasting_locks.are_supported(directory)
        facts["unwritable"] = disk_checks.unwritable_reason(path)
        facts |= _inspect(path, timeout_ms if facts["writable"] and facts["folder_writable"] else None)
    return Facts(**facts)


def _inspect(path: str, timeout_ms: int | None) -> dict[str, object]:
    """Open the file with SQLite and report whether it is a store, its schema version and any damage.

    If `timeout_ms` is given, also report whether the store is locked.
    """
    facts: dict[str, object] = {}
    try:
        with connect_read_only(path) as connection:
            schema_version = connection.execute("pragma schema_version").get
            facts["is_store"] = connection.execute("pragma application_id").get == APPLICATION_ID
            if schema_version and facts["is_store"]:
                facts["schema"] = connection.execute(catalogue.stores()["schema_of_store"].text).get
                lines = [row[0] for row in connection.execute(f"pragma quick_check({_DAMAGE_MAX})")]
                facts["damage"] = [line for line in lines if line != "ok"]
        if facts["is_store"] and timeout_ms is not None:
            facts["locked"] = _locked(path, timeout_ms)
    except apsw.Error as error:
        facts["refusal"] = translate_error(error).detail
        facts["is_unreadable"] = isinstance(error, apsw.NotADBError | apsw.CorruptError)
    return facts


def _locked(path: str, timeout_ms: int) -> bool:
    with connect_read_only(path) as connection:
        connection.execute("pragma query_only = 0")
        connection.set_busy_timeout(timeout_ms)
        try:
            connection.execute("begin immediate")
        except apsw.BusyError:
            return True
        connection.execute("rollback")
    return False


def free_bytes(path: str) -> int | None:
    """Return the bytes available on the store's disk, or None if that is unknown."""
    try:
        room = os.statvfs(store_files.directory_of(path))
    except OSError:
        return None
    return room.f_bavail * room.f_frsize


def wal_bytes(path: str) -> int:
    """Return the size of a store's write-ahead log in bytes."""
    try:
        return os.stat(f"{path}-wal").st_size
    except OSError:
        return 0
