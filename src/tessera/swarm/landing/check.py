"""The user's command that must pass on the merged state before a branch lands."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.process_group import Watchdog
from tessera.swarm.git.repository import Repository
from tessera.swarm.workspace import editable_installs, strays
from tessera.worker import Context, Failed

OUTPUT_BYTES_MAX: Final = 20_000  # of what it prints: the end
CANNOT_RUN: Final = (126, 127)  # the shell's exit codes for a program that may not run, or is not there


async def run(check: str, repository: Repository, folder: Path, context: Context) -> tuple[int, str]:
    """Its exit code, and the end of what it printed. It ends with this process, or when the lease is lost."""
    env = (
        os.environ | strays.marks(folder) | editable_installs.environment(repository.root, folder, os.environ)
    )
    log, leash = repository.folder("landing.log"), Watchdog()
    try:
        with log.open("wb") as file:
            process = await asyncio.create_subprocess_shell(
                check,
                cwd=folder,
                env=env,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        try:
            leash.hold(process.pid)
            context.shows_life(_has_grown(log))
            code = await process.wait()
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
    finally:
        leash.stop_watching()
    await asyncio.to_thread(strays.end_of_worktree, str(folder))
    if code in (-signal.SIGKILL, 128 + signal.SIGKILL):  # the second is how a shell tells it
        raise Failed(f"`{check}` was killed, which says nothing about the branch. Is memory short?")
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - OUTPUT_BYTES_MAX))
        return code, file.read().decode(errors="replace").strip()


def _has_grown(log: Path) -> Callable[[], bool]:
    """Tells whether a file has grown since it was asked last."""
    size = 0

    def look() -> bool:
        nonlocal size
        before, size = size, log.stat().st_size
        return size > before

    return look
