"""Every process with its terminal: who stands in the foreground there."""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

_PROC = Path("/proc/self/stat")


@dataclass(frozen=True, slots=True)
class Member:
    """A process as a terminal knows it."""

    pid: int
    parent: int
    group: int
    terminal: str | None  # its device
    front_group: int  # the process group that reads this terminal's keys
    name: str


def members() -> dict[int, Member]:
    """All processes of this machine, by their numbers."""
    if not _PROC.exists():
        return _from_ps()
    table = {}
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        before, _, after = _read(pid, "stat").decode(errors="replace").rpartition(")")
        if after:  # else it has ended since
            _, parent, group, _, device, front = after.split()[:6]
            name = before.partition("(")[2].lstrip("-")
            table[pid] = Member(pid, int(parent), int(group), _device(int(device)), int(front), name)
    return table


def _from_ps() -> dict[int, Member]:
    said = subprocess.run(
        ["ps", "-A", "-o", "pid=,ppid=,pgid=,tpgid=,tty=,comm="],  # noqa: S607
        capture_output=True,
        text=True,
        timeout=3,
        check=False,
    ).stdout.splitlines()
    table = {}
    for pid, parent, group, front, device, name in (line.split(None, 5) for line in said):
        terminal = None if "?" in device else f"/dev/{device}"
        program = name.rpartition("/")[2].lstrip("-")
        table[int(pid)] = Member(int(pid), int(parent), int(group), terminal, int(front), program)
    return table


def _device(number: int) -> str | None:
    """The file of a terminal that /proc gives as a number; see proc(5), `tty_nr`."""
    major, minor = number >> 8 & 0xFFF, number & 0xFF | number >> 12 & 0xFFF00
    if 136 <= major <= 143:
        return f"/dev/pts/{(major - 136) * 256 + minor}"
    return f"/dev/tty{minor}" if number else None


def words_of(pid: int) -> list[str]:
    """The words of a process's command line; none if they cannot be read."""
    if _PROC.exists():
        return [os.fsdecode(word) for word in _read(pid, "cmdline").split(b"\0")[:-1]]
    asked = ["ps", "-o", "command=", "-p", str(pid)]
    return subprocess.run(  # noqa: S603 - a fixed command on a number
        asked, capture_output=True, text=True, timeout=3, check=False
    ).stdout.split()


def holds_terminal(pid: int, *numbers: int) -> bool | None:
    """Whether one of these open files of a process is a terminal; None where the platform does not tell."""
    if not _PROC.exists():
        return None
    files = (Path(f"/proc/{pid}/fd/{number}") for number in numbers)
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
