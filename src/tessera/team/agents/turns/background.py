"""Find the commands that an agent has left running, which may still be writing its files."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.core.system.process_errors import PROCESS_ERRORS
from tessera.repository.processes import strays

COMMAND_CHARS_MAX: Final = 200
_LISTENING: Final = "0A"  # a socket's state in /proc/net/tcp


class Background:
    """Tells an agent's commands from its own processes. Create it before the agent gets its prompt.

    Agent programs start each command in a new Unix session, and a shell's `&` redirects stdin from /dev/null.
    Neither applies to helpers such as MCP servers and language servers.
    """

    def __init__(self, worktree: Path) -> None:
        self._worktree = worktree
        self._own = self._sessions()

    def commands(self, *, servers: bool = True, group: int | None = None) -> list[str]:
        """Return the running command lines. Without `servers`, omit programs that listen on a TCP port.

        With the process `group` of a plain command, return only what its shell started with `&`.
        """
        found = {}
        omitted = set(self._own)
        for process, session in self._sessions().items():
            with suppress(*PROCESS_ERRORS):  # the process has exited
                is_job = group in (None, os.getpgid(process.pid)) and _has_null_input(process.pid)
                if process not in omitted and (is_job or (not group and session not in self._own.values())):
                    found[process] = " ".join(process.cmdline())[-COMMAND_CHARS_MAX:]
                    if not servers and _listens(process):
                        omitted.update([process], process.parents(), process.children(recursive=True))
        return [line for process, line in found.items() if process not in omitted]

    def _sessions(self) -> dict[psutil.Process, int]:
        sessions = {}
        for pid in (int(identity.partition(":")[0]) for identity in strays.in_scope(self._worktree, "")):
            with suppress(*PROCESS_ERRORS):
                sessions[psutil.Process(pid)] = os.getsid(pid)
        return sessions


def _has_null_input(pid: int) -> bool:
    if psutil.LINUX:
        return os.path.realpath(f"/proc/{pid}/fd/0") == os.devnull
    # psutil lists only regular files. macOS includes lsof, though not on every PATH.
    command = [shutil.which("lsof") or "/usr/sbin/lsof", "-nPa", "-d0", f"-p{pid}", "-Fn"]
    return b"n/dev/null" in subprocess.run(command, capture_output=True, check=False).stdout.splitlines()  # noqa: S603


def _listens(process: psutil.Process) -> bool:
    if not psutil.LINUX:
        return any(each.status == psutil.CONN_LISTEN for each in process.net_connections())
    proc = Path(f"/proc/{process.pid}")  # psutil does not see into a sandbox's network namespace
    files = {file.resolve().name for file in (proc / "fd").iterdir()}
    rows = (line.split() for table in proc.glob("net/tcp*") for line in table.read_text().splitlines())
    return any(row[3] == _LISTENING and f"socket:[{row[9]}]" in files for row in rows)
