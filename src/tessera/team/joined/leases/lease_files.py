"""The files that let an agent keep its leases when its MCP server is restarted or replaced.

A renewal replaces a lease's fencing token while the agent is busy, so the agent never learns the new one.
`LeaseTokens` maps the token that the agent knows to the current one. `LeaseRecords` stores which conversation
holds which lease, so that a resumed conversation gets its leases back.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from tessera.core.documents import lenient
from tessera.core.system.disk_writes import write_atomically

KEPT_SECONDS: Final = 7 * 86_400


class TokenChain(msgspec.Struct, frozen=True):
    """The consecutive tokens of one agent's work on a task, and the one to send for any of them.

    `current` is from the last claim or renewal. A reclaimed lease has a later token, but only this one can
    reclaim the task again.
    """

    first: int
    last: int
    current: int

    @classmethod
    def starting_at(cls, token: int) -> TokenChain:
        """Return a chain with only this token."""
        return cls(token, token, token)


class LeaseTokens:
    """The chains of one store's tasks. Without a writable `directory`, they last only for this process."""

    def __init__(self, directory: Path | None = None) -> None:
        self._directory = directory
        self._chains: dict[str, TokenChain] = {}

    def chain(self, task_id: str, token: int) -> TokenChain:
        """Return the chain that contains `token`, which may be just that token."""
        chain = self._chains.get(task_id) or self._read(task_id)
        return chain if chain and chain.first <= token <= chain.last else TokenChain.starting_at(token)

    def save(self, task_id: str, chain: TokenChain) -> None:
        """Replace a task's chain."""
        file = self._file(task_id)
        with suppress(OSError):
            if chain.first == chain.last:
                self._chains.pop(task_id, None)
                if file is not None:
                    file.unlink()
                return
            self._chains[task_id] = chain
            if file is not None:
                write_and_prune(file, chain)

    def _read(self, task_id: str) -> TokenChain | None:
        file = self._file(task_id)
        return lenient.read(file, TokenChain) if file else None

    def _file(self, task_id: str) -> Path | None:
        name = hashlib.sha256(task_id.encode(errors="replace")).hexdigest()[:32]
        return self._directory and self._directory / name


def write_and_prune(file: Path, value: object) -> None:
    """Save a JSON file, and remove the old ones beside it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(file, msgspec.json.encode(value))
    _remove_older(file)


def _remove_older(newest: Path) -> None:
    cutoff = newest.stat().st_mtime - KEPT_SECONDS
    for file in newest.parent.iterdir():
        if file.stat().st_mtime < cutoff:
            file.unlink()


class Record(Struct, frozen=True):
    """A conversation's lease, with the token that the agent knows."""

    task_id: str
    token: int
    claimed_at: str
    conversation: str
    keeper: str  # identifies the MCP server that sends its heartbeats


class LeaseRecords:
    """The records of one store. Without a writable `directory`, a lease waits for the agent's next call."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def all(self) -> list[Record]:
        """Return the records of all conversations."""
        files = sorted(self._directory.glob("*.held"))
        return [record for file in files if (record := lenient.read(file, Record))]

    def is_taken_over(self, record: Record) -> bool:
        """Return True if another MCP server has saved this lease since."""
        stored = lenient.read(self._file(record), Record)
        return stored is not None and stored.keeper != record.keeper

    def save(self, record: Record) -> None:
        """Write a record."""
        with suppress(OSError):
            write_and_prune(self._file(record), record)

    def remove(self, record: Record) -> None:
        """Delete a record."""
        with suppress(OSError):
            self._file(record).unlink()

    def _file(self, record: Record) -> Path:
        name = hashlib.sha256(f"{record.task_id}:{record.token}".encode()).hexdigest()[:32]
        return self._directory / f"{name}.held"
