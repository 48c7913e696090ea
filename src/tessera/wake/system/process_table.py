"""The system's process table, with each process's terminal and foreground process group."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

import psutil

from tessera.core.system.processes import PROCESS_ERRORS
from tessera.wake.processes import HAS_PROC, ps


@dataclass(frozen=True, slots=True)
class Process:
    """A process, with its controlling terminal and that terminal's foreground process group."""

    pid: int
    parent: int
    group: int
    terminal: str | None  # Device path.
    front_group: int  # The terminal's foreground process group.
    name: str


def all_processes() -> dict[int, Process]:
    """Return all processes on this machine, keyed by PID."""
    if not HAS_PROC:
        return _from_ps()
    table = {}
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        before, _, after = _read(pid, "stat").decode(errors="replace").rpartition(")")
        if after:  # Empty if the process has exited.
            _, parent, group, _, device, front = after.split()[:6]
            name = before.partition("(")[2].lstrip("-")
            table[pid] = Process(pid, int(parent), int(group), _device(int(device)), int(front), name)
    return table


def _from_ps() -> dict[int, Process]:
    lines = ps("-A", "-o", "pid=,ppid=,pgid=,tpgid=,tty=,comm=").splitlines()
    table = {}
    for pid, parent, group, front, device, name in (line.split(None, 5) for line in lines):
        terminal = None if "?" in device else f"/dev/{device}"
        program = name.rpartition("/")[2].lstrip("-")
        table[int(pid)] = Process(int(pid), int(parent), int(group), terminal, int(front), program)
    return table


def _device(number: int) -> str | None:
    """Convert a `tty_nr` from /proc to a device path. See proc(5)."""
    major = number >> 8 & 0xFFF
    minor = number & 0xFF | number >> 12 & 0xFFF00
    if 136 <= major <= 143:
        return f"/dev/pts/{(major - 136) * 256 + minor}"
    return f"/dev/tty{minor}" if number else None


def command_line(pid: int) -> list[str]:
    """Return a process's command-line arguments, or an empty list if they cannot be read."""
    try:
        return psutil.Process(pid).cmdline()
    except PROCESS_ERRORS:
        return []


def holds_terminal(pid: int, *descriptors: int) -> bool | None:
    """Return True if a process has a terminal open on any of `descriptors`, or None if unknown."""
    if not HAS_PROC:
        return None
    files = (Path(f"/proc/{pid}/fd/{descriptor}") for descriptor in descriptors)
    try:
        targets = [str(file.readlink()) for file in files if file.is_symlink()]
    except OSError:
        return None
    return any(target.startswith(("/dev/pts/", "/dev/tty")) for target in targets)


def _read(pid: int, name: str) -> bytes:
    try:
        file = os.open(f"/proc/{pid}/{name}", os.O_RDONLY)
    except OSError:
        return b""
    try:
        return os.read(file, 65_536)
    except OSError:
        return b""
    finally:
        os.close(file)
