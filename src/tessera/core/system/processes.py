"""Inspect running processes and their open files, with psutil."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

import psutil

# The errors for a process that has exited or cannot be read.
# psutil does not translate every failed system call, especially on macOS. There, version 7.2.2 can raise
# `SystemError` from `cmdline` and `environ`, and so from `name` and `exe`, which may call `cmdline`.
PROCESS_ERRORS: Final = (psutil.Error, OSError, RuntimeError, SystemError)


def open_paths(process: psutil.Process) -> list[str]:
    """Return the paths of a process's open files. Raise one of `PROCESS_ERRORS` if it cannot be read.

    On Linux, psutil calls `stat` on each path, and lists nothing if one is in a directory that this user
    cannot enter. That is true of a log that a process inherits from `sudo -u` or systemd. Reading the links
    in `/proc` needs no access to the files.
    """
    try:
        return [file.path for file in process.open_files()]
    except psutil.AccessDenied:
        if not psutil.LINUX:
            raise
        return _link_targets(f"/proc/{process.pid}/fd")


def open_stores() -> list[str]:
    """Return the paths of the SQLite stores that this process has open.

    A store is recognized by its open write-ahead log file.
    """
    paths = open_paths(psutil.Process())
    return [path.removesuffix("-wal") for path in paths if path.endswith("-wal")]


def _link_targets(directory: str) -> list[str]:
    targets = []
    for descriptor in os.listdir(directory):
        with suppress(FileNotFoundError):  # it has just been closed
            targets.append(os.readlink(f"{directory}/{descriptor}"))
    return [target for target in targets if target.startswith("/")]
