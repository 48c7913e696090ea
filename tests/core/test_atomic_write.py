"""`atomic_write` replaces a file completely or not at all."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from tessera.core.system import disk_writes as module
from tessera.core.system.disk_writes import atomic_write


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """An existing file, alone in its directory."""
    path = tmp_path / "settings.json"
    path.write_bytes(b"old")
    return path


def test_new_content_appears_when_the_block_ends(path: Path) -> None:
    """Readers see the old content until then, and no temporary file is left."""
    with atomic_write(path) as file:
        file.write(b"new")
        file.flush()
        assert path.read_bytes() == b"old"
    assert path.read_bytes() == b"new"
    assert list(path.parent.iterdir()) == [path]


def test_an_interrupted_write_changes_nothing(path: Path) -> None:
    """The old content stays, and the temporary file is removed."""

    def write() -> None:
        with atomic_write(path) as file:
            file.write(b"half")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write()
    assert path.read_bytes() == b"old"
    assert list(path.parent.iterdir()) == [path]


def test_a_new_file_is_private_unless_a_mode_is_given(tmp_path: Path) -> None:
    """The file has its final permissions before anything is written."""
    with atomic_write(tmp_path / "key") as file:
        assert stat.S_IMODE(os.fstat(file.fileno()).st_mode) == 0o600
    with atomic_write(tmp_path / "script", mode=0o700):
        pass
    assert stat.S_IMODE((tmp_path / "script").stat().st_mode) == 0o700


def test_an_existing_file_keeps_its_permissions(path: Path) -> None:
    """`mode` applies only to new files."""
    path.chmod(0o664)
    with atomic_write(path, mode=0o600) as file:
        file.write(b"new")
    assert stat.S_IMODE(path.stat().st_mode) == 0o664


def test_a_leftover_temporary_file_is_replaced(path: Path) -> None:
    """A killed process may have had the same process id."""
    with atomic_write(path) as file:
        temporary = Path(file.name)
    temporary.write_bytes(b"left by a crash")
    with atomic_write(path) as file:
        file.write(b"new")
    assert path.read_bytes() == b"new"
    assert not temporary.exists()


@pytest.mark.parametrize(("sync", "expected"), [(True, [(7, b"old")]), (False, [])])
def test_content_is_synced_before_the_rename(
    path: Path, monkeypatch: pytest.MonkeyPatch, sync: bool, expected: list[tuple[int, bytes]]
) -> None:
    """At the time of the sync, all new bytes are written and the old file is still in place."""
    syncs: list[tuple[int, bytes]] = []
    monkeypatch.setattr(module, "fsync", lambda fd: syncs.append((os.fstat(fd).st_size, path.read_bytes())))
    with atomic_write(path, sync=sync) as file:
        file.write(b"durable")
    assert syncs == expected
