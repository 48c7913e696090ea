"""Tracks how much of the write-ahead log is on disk.

A commit does not sync the disk. Instead, each commit gets a number. A caller that needs durability waits
until a sync has covered that number, and one sync covers all earlier commits.

Data written by another process might not be on disk yet. A caller that reads such data gives that commit a
number too, and waits in the same way.
"""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path

from tessera.core.errors import Unavailable
from tessera.core.loggers import logger
from tessera.core.runtime import Runtime
from tessera.core.system import disk_writes
from tessera.storage.metrics import EngineMetrics
from tessera.storage.sqlite.lasting_locks import opened

log = logger("tessera.storage")
SYNC_FAILED = 74  # process exit code (EX_IOERR)
fdatasync = disk_writes.fdatasync  # a module attribute, so that tests can replace it


class Wal:
    """The write-ahead log file. It numbers each commit and remembers which commits are already on disk."""

    def __init__(self, path: str, runtime: Runtime) -> None:
        """Open the WAL of an open store, and sync its directory so that the file's name is durable."""
        self._fd: int | None = opened(f"{path}-wal")
        self._reach = runtime.reach
        self._elapsed_us = runtime.elapsed_us
        self.meter = EngineMetrics(path)
        self._lock = threading.Lock()
        self._numbering = threading.Lock()  # separate, so that numbering never waits for a sync
        self.committed = 0
        self.synced = 0
        directory = os.open(Path(path).parent, os.O_RDONLY)
        try:
            disk_writes.fsync(directory)
        except OSError as error:
            if error.errno != errno.EROFS:  # a read-only file system has nothing to sync
                raise
        finally:
            os.close(directory)

    def commit(self) -> int:
        """Assign the next sequence number to a new commit by this or another process, and return it.

        Pass the number to `cover()` to wait until that commit is on disk.
        """
        with self._numbering:
            self.committed += 1
            return self.committed

    def cover(self, number: int) -> None:
        """Wait until commit `number` is on disk. Concurrent callers share a sync."""
        if self.synced >= number:
            return
        with self._lock:
            if self.synced < number:
                if self._fd is None:
                    raise Unavailable("the store is closed")
                target = self.committed
                self._sync()
                self.synced = target

    def close(self) -> None:
        """Sync all commits, then close the file.

        After that sync, no waiting thread needs the file descriptor, so it is safe to close.
        """
        self.cover(self.committed)
        with self._lock:
            if self._fd is not None:
                os.close(self._fd)
                self._fd = None

    def _sync(self) -> None:
        assert self._fd is not None
        start_us = self._elapsed_us()
        try:
            fdatasync(self._fd)
        except OSError:
            exit_process("could not sync the write-ahead log, so the state on disk is unknown")
        self.meter.synced(self._elapsed_us() - start_us)
        self._reach("commit.synced")


def exit_process(reason: str) -> None:
    """Log `reason` and exit the process immediately.

    Use this after a failure that leaves the state on disk unknown until the store is reopened.
    """
    log.critical("%s; exiting", reason)
    os._exit(SYNC_FAILED)
