"""The files that say which conversation holds which lease, so that it keeps them when it is resumed."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from tessera.core.documents import lenient
from tessera.team.joined.leases import lease_files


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
            lease_files.write(self._file(record), record)

    def remove(self, record: Record) -> None:
        """Delete a record."""
        with suppress(OSError):
            self._file(record).unlink()

    def _file(self, record: Record) -> Path:
        name = hashlib.sha256(f"{record.task_id}:{record.token}".encode()).hexdigest()[:32]
        return self._directory / f"{name}.held"
