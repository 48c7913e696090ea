"""Work out the environment of processes on macOS, which hides that of system programs such as `sleep`.

Such a process is assumed to have its parent's environment. If its parent has exited, only its working
directory shows where it belongs.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.core.system.process_errors import PROCESS_ERRORS

_LAUNCHD: Final = 1  # becomes the parent of every orphan


def macos_environments(of_orphan: Callable[[int, Path], Mapping[str, str]]) -> dict[int, Mapping[str, str]]:
    """Return the environments of this user's other processes, by process id.

    `of_orphan` supplies a hidden one, given the id and working directory of a process that has neither a
    parent nor a terminal. The user's shells and editors are therefore never passed to it.
    """
    found: dict[int, Mapping[str, str]] = {os.getpid(): {}}

    def environment(pid: int) -> Mapping[str, str]:
        if pid not in found:
            found[pid] = {}
            with suppress(*PROCESS_ERRORS):  # the process has exited
                process = psutil.Process(pid)
                if process.uids().real == os.getuid():
                    found[pid] = _visible_environment(process) or inferred(process)
        return found[pid]

    def inferred(process: psutil.Process) -> Mapping[str, str]:
        parent = process.ppid()
        if parent != _LAUNCHD:
            return environment(parent)
        return {} if process.terminal() else of_orphan(process.pid, Path(process.cwd()))

    return {pid: environment(pid) for pid in psutil.pids()}


def _visible_environment(process: psutil.Process) -> Mapping[str, str]:
    with suppress(*PROCESS_ERRORS):
        return process.environ()
    return {}
