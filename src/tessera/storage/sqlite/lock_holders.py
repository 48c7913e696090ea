"""Finds the processes that are using a store, from the kernel's lock table. Linux only.

This module never opens the store's files. Closing them again would drop all POSIX locks that the calling
process holds on them, including SQLite's.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from pathlib import Path

from tessera.storage.sqlite.lasting_locks import NAMES, name_lock_offset

TABLE = Path("/proc/locks")
_LINE = re.compile(
    r"^\d+: (?:POSIX|OFDLCK) +\S+ +(READ|WRITE) (-?\d+) [0-9a-f]+:[0-9a-f]+:(\d+) (\d+) (\d+|EOF)$"
)
_WRITER_BYTE = 120  # in the wal-index, locked by the writer (see "WAL locks" in SQLite's file format)
_READER_BYTES = range(123, 128)  # locked by readers of a snapshot


@dataclass(frozen=True, slots=True)
class Holders:
    """The ids of the processes that are using a store.

    If the kernel's lock table could not be read, `known` is False and no processes are listed.
    """

    known: bool = False
    present: frozenset[int] = frozenset()
    reading: frozenset[int] = frozenset()
    writing: frozenset[int] = frozenset()
    unnamed: bool = False  # the store is open in a process whose id is not visible
    other_name: bool = False  # the store is open under another name


def holders(path: str) -> Holders:
    """Return the processes that have the store open, including this one."""
    try:
        lines = TABLE.read_text(encoding="ascii").splitlines()
    except OSError:
        return Holders()
    inodes = {name: _inode(name) for name in (path, f"{path}-shm")}
    present = set()
    reading = set()
    writing = set()
    names = set()  # one lock byte per name under which the store is open
    for line in lines:
        match = _LINE.match(line.strip())
        if not match:
            continue
        kind = match[1]
        pid = int(match[2])
        inode = int(match[3])
        first = int(match[4])
        if pid < 0:  # open file description locks have no process id
            if inode == inodes[path] and first in NAMES:
                names.add(first)
        elif inode == inodes[path]:
            present.add(pid)
        elif inode == inodes[f"{path}-shm"]:
            last = first if match[5] == "EOF" else int(match[5])
            held = range(first, last + 1)
            present.add(pid)
            if _WRITER_BYTE in held and kind == "WRITE":
                writing.add(pid)
            if any(byte in held for byte in _READER_BYTES):
                reading.add(pid)
    return Holders(
        known=True,
        present=frozenset(present),
        reading=frozenset(reading),
        writing=frozenset(writing),
        unnamed=bool(names) and not present,
        other_name=bool(names - {name_lock_offset(path)}),
    )


def held_by_others(path: str) -> bool:
    """Return True if another process is known to have the file locked."""
    users = holders(path)
    return users.unnamed or bool(users.present - {os.getpid()})


def describe_others(path: str) -> str:
    """Return a message suffix that lists the other processes using the store, or an empty string."""
    pids = sorted(holders(path).present - {os.getpid()})
    return f" (open in process {', '.join(map(str, pids))})" if pids else ""


def _inode(name: str) -> int | None:
    try:
        return os.stat(name).st_ino
    except OSError:
        return None
