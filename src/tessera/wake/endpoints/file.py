"""Deliver wake-up prompts by appending them to a file.

This is for tests, and for sandboxed agents that can only read files.
"""

from __future__ import annotations

import asyncio
import os
import stat
from pathlib import Path

import msgspec

from tessera.wake import states
from tessera.wake.endpoints.protocol import ALIVE, Gate, Liveness
from tessera.wake.storage.deliveries import Delivery
from tessera.wake.storage.rows import EndpointRow, MessageRow


class FileTarget(msgspec.Struct, frozen=True):
    """The path of the file to which wake-up prompts are appended."""

    path: str


class FileEndpoint:
    """Delivers each wake-up prompt by appending its text to a file and syncing the file."""

    def __init__(self, row: EndpointRow) -> None:
        self._path = Path(msgspec.json.decode(row.target, type=FileTarget).path)

    async def identify(self) -> Liveness:
        """Check whether wake-up prompts can be appended to the file.

        The file does not have to exist yet, but its directory does.
        """
        try:
            status = self._path.lstat()
        except FileNotFoundError:
            return ALIVE if self._path.parent.is_dir() else Liveness(states.STALE, "folder_missing")
        except OSError as error:
            return Liveness(states.STALE, f"cannot look at it: {error.strerror}")
        return ALIVE if stat.S_ISREG(status.st_mode) else Liveness(states.GONE, "not_a_file")

    async def ready(self, message: MessageRow) -> str | None:
        """Return None, because a file is always ready."""
        return None

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Append the wake-up prompt's text to the file."""
        if not await gate.typing() or gate.late():
            return states.Result(states.NOT_READY, "lease_lost")
        try:
            await asyncio.to_thread(self._append, delivery.framed().encode() + b"\n")
        except OSError as error:
            return states.Result(states.STAGED, f"cannot append: {error.strerror}")
        return (
            states.Result(states.WRITTEN)
            if await gate.typed()
            else states.Result(states.STAGED, "lease_lost")
        )

    def _append(self, data: bytes) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_NONBLOCK
        descriptor = os.open(self._path, flags, 0o600)
        try:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(0, "the destination is not a regular file")
            while data:
                data = data[os.write(descriptor, data) :]
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
