"""Identify a process: by its start time, which detects a reused PID, and by the program that it runs."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from typing import Final

HAS_PROC = sys.platform == "linux"
# Release downloads are named like `codex-aarch64-apple-darwin` or `opencode-linux-x64`.
_PLATFORM: Final = re.compile(r"-(?:x86_64|aarch64|(?:linux|darwin)-(?:x64|arm64))(?:-.*)?$")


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
    # In proc(5), these are field 3, the state (zombie or dead), and field 22, the start time in ticks.
    return None if fields[0] in ("Z", "X") else fields[19]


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


def program_name(path: str) -> str:
    """Return the program that a file's path or name stands for.

    That is the file's name without a platform, and without the `.exe` that npm packages use on every system.
    """
    name = os.path.basename(path).removesuffix(".exe")
    return _PLATFORM.sub("", name)
