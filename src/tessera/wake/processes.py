"""Process start times, used to detect PID reuse."""

from __future__ import annotations

import sys
from pathlib import Path

HAS_PROC = sys.platform == "linux"


def started(pid: int) -> str | None:
    """Return a process's start time in a platform-specific format, or None if it is not running.

    Two results for the same PID are equal only if they refer to the same process.
    """
    if not HAS_PROC:
        return _from_psutil(pid)
    stat = Path(f"/proc/{pid}/stat")
    try:
        fields = stat.read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()
    except OSError:
        return None
    return None if fields[0] in ("Z", "X") else fields[19]  # Field 22 in proc(5): start time in ticks.


def is_running(pid: int, start: str | None) -> bool:
    """Return True if the process for which `started` once returned `start` is still running."""
    return start is not None and start == started(pid)


def _from_psutil(pid: int) -> str | None:
    import psutil  # imported lazily: hooks must start quickly

    from tessera.core.system.processes import PROCESS_ERRORS

    try:
        process = psutil.Process(pid)
        # The hash covers the kernel's start time. `create_time()` would shift when the clock is set.
        return None if process.status() == psutil.STATUS_ZOMBIE else hex(hash(process))
    except (*PROCESS_ERRORS, ValueError):
        return None


def ps(*args: str) -> str:
    """Run `ps` and return its output, for platforms without /proc."""
    import subprocess

    return subprocess.run(  # noqa: S603 - fixed options and a PID
        ["ps", *args],  # noqa: S607
        capture_output=True,
        text=True,
        timeout=3,
        check=False,
    ).stdout.strip()
