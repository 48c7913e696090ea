"""A fixture that records disk activity."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tessera.storage.sqlite import wal
from tests.system.powercut.disk import DiskTrace, RecordingVFS


@pytest.fixture
def trace(monkeypatch: pytest.MonkeyPatch) -> Iterator[DiskTrace]:
    """A trace of the disk activity, recorded until the test restores the default VFS."""
    trace = DiskTrace()
    disk = RecordingVFS(trace)
    monkeypatch.setattr(wal, "fdatasync", disk.fdatasync)
    yield trace
    disk.unregister()
