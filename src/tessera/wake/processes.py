"""Process start times, used to detect PID reuse."""

from __future__ import annotations

import subprocess
from pathlib import Path

PROC = Path("/proc/self/stat")


def started(pid: int) -> str | None:
    """Return a process's start time in a platform-specific format, or None if it is not running.

    Two results for the same PID are equal only if they refer to the same process.
    """
    stat = Path(f"/proc/{pid}/stat")
    try:
        fields = stat.read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()
    except FileNotFoundError:
        return None if PROC.exists() else ps("-o", "lstart=", "-p", str(pid)) or None
    except OSError:
        return None
    return None if fields[0] in ("Z", "X") else fields[19]  # Field 22 in proc(5): start time in ticks.


def ps(*args: str) -> str:
    """Run `ps` and return its output, for platforms without /proc."""
    return subprocess.run(  # noqa: S603 - fixed options and a PID
        ["ps", *args],  # noqa: S607
        capture_output=True,
        text=True,
        timeout=3,
        check=False,
    ).stdout.strip()
