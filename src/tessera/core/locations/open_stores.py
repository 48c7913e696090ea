"""Find the SQLite store files that this process has open."""

from __future__ import annotations

import psutil


def open_stores() -> list[str]:
    """Return the paths of the SQLite stores that this process has open.

    A store is recognized by its open write-ahead log file.
    """
    paths = (file.path for file in psutil.Process().open_files())
    return [path.removesuffix("-wal") for path in paths if path.endswith("-wal")]
