"""Find the SQLite store files that this process has open."""

from __future__ import annotations

import psutil

from tessera.core.system.processes import open_paths


def open_stores() -> list[str]:
    """Return the paths of the SQLite stores that this process has open.

    A store is recognized by its open write-ahead log file.
    """
    paths = open_paths(psutil.Process())
    return [path.removesuffix("-wal") for path in paths if path.endswith("-wal")]
