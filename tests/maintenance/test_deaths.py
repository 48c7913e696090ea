"""A crash or power cut at any step of a backup or restore leaves either the old or the new file intact."""

from __future__ import annotations

import os
import random
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

import tessera
from tessera.maintenance.backup import backup
from tessera.storage import store_files
from tessera.storage.sqlite import wal
from tessera.testing import World, die_at
from tests.maintenance.conftest import SampleStore
from tests.maintenance.sample_data import contents
from tests.system.crash import points
from tests.system.powercut.disk import DiskTrace, RecordingVFS

pytestmark = pytest.mark.costly


ENGINE = ["commit.before", "commit.written", "commit.synced"]
BACKUP = ["backup.copied", "backup.checked", "backup.placed"]
RESTORE = [
    "restore.copied",
    "restore.read",
    "restore.written",
    "restore.synced",
    "restore.placing",
    "restore.placed",
]
CUTS = 400 if os.environ.get("TESSERA_LONG") == "1" else 12


def tessera_at(store: str, *words: str) -> list[str]:
    """Return the command line that runs a command on a store."""
    return [sys.executable, "-m", "tessera.cli.main", *words, "--store", store]


def is_restored(path: str) -> bool:
    """Assert that the store verifies, and return True if it was restored."""
    with tessera.open(path) as store:
        assert store.verify().findings == []
        return any(event.type == "store_restored" for event in store.events(limit=10_000))


def test_every_crash_point_is_covered() -> None:
    """These tests cover every backup and restore crash point in the source."""
    kwargs = {point for point in points.named_in() if point.startswith(("backup.", "restore."))}
    assert kwargs == {*BACKUP, *RESTORE}


@pytest.mark.parametrize("point", BACKUP)
@pytest.mark.parametrize("older", [True, False])
def test_a_crash_during_a_backup(sample: SampleStore, point: str, older: bool) -> None:
    """The file is either unchanged or the complete backup, and the next backup succeeds."""
    file = sample.directory / "b.db"
    if older:
        sample.backup("b.db")
        with sample.open() as store:
            store.enqueue(queue="q", kind="k", brief={}, task_id="later")
    before = file.read_bytes() if older else None
    die_at(point, tessera_at(sample.path, "backup", str(file), *(["--force"] if older else [])))
    whole = contents(sample.path)

    if point == "backup.placed":
        assert contents(str(file)) == whole
    else:
        assert (file.read_bytes() if file.exists() else None) == before
    with sample.open() as store:
        assert contents(store.backup(file, force=True).file) == whole


@pytest.mark.parametrize("point", [*RESTORE, *ENGINE])
def test_a_crash_during_a_restore(sample: SampleStore, point: str) -> None:
    """The store is either unchanged or completely restored, and the restore can be repeated."""
    file = sample.backup("b.db")
    with sample.open() as store:
        store.enqueue(queue="q", kind="k", brief={}, task_id="later")
    before = contents(sample.path)
    die_at(point, tessera_at(sample.path, "restore", file, "--force"))

    if point == "restore.placed":
        assert is_restored(sample.path)
    else:
        assert contents(sample.path) == before
    sample.restore(file, force=True)
    assert is_restored(sample.path)


@pytest.mark.parametrize("point", [point for point in RESTORE if point != "restore.placed"])
def test_a_crash_during_a_restore_to_a_new_path(sample: SampleStore, point: str) -> None:
    """No partial store appears at the destination, and the restore can be repeated."""
    file = sample.backup("b.db")
    destination = str(sample.directory / "new.db")
    die_at(point, tessera_at(destination, "restore", file))
    assert not os.path.exists(destination)
    sample.restore(file, destination)
    assert is_restored(destination)


@pytest.mark.parametrize("point", ["restore.synced", "restore.placing"])
def test_a_crash_while_a_damaged_store_is_moved_aside(sample: SampleStore, point: str) -> None:
    """The damaged file is never lost, and the restore can be repeated."""
    file = sample.backup("b.db")
    damaged = b"\x5a" * 50_000
    Path(sample.path).write_bytes(damaged)
    die_at(point, tessera_at(sample.path, "restore", file, "--force"))
    assert Path(sample.path).read_bytes() == damaged
    sample.restore(file, force=True)

    assert is_restored(sample.path)
    assert any(file.read_bytes() == damaged for file in sample.directory.glob("store.db.damaged-*"))


@pytest.fixture
def trace(monkeypatch: pytest.MonkeyPatch) -> Iterator[DiskTrace]:
    """A recording of all disk writes from now on."""
    trace = DiskTrace()
    disk = RecordingVFS(trace)
    monkeypatch.setattr(wal, "fdatasync", disk.fdatasync)
    monkeypatch.setattr(store_files, "fsync", disk.fdatasync)
    yield trace
    disk.unregister()


def test_a_power_cut_in_a_restore(trace: DiskTrace, tmp_path: Path) -> None:
    """After a power cut the store is the old or the restored one, and the restored one once acknowledged."""
    (tmp_path / "sample").mkdir()
    sample = SampleStore(tmp_path / "sample")
    file = sample.backup("b.db")
    with sample.open() as store:
        store.enqueue(queue="q", kind="k", brief={}, task_id="later")
    begun = len(trace.entries)
    sample.restore(file, force=True)
    trace.acknowledge("restored")
    end = len(trace.entries)
    chance = random.Random(20261130)
    met = set()
    for cut in sorted({*random.Random(7).sample(range(begun, end), min(CUTS, end - begun)), end}):
        left = tmp_path / f"cut-{cut}"
        left.mkdir()
        trace.write_files_at_cut(cut, left, chance)
        (left / "b.db").unlink(missing_ok=True)
        restored = is_restored(str(left / "store.db"))
        met.add(restored)
        with tessera.open(str(left / "store.db")) as store:
            assert restored != any(task.task_id == "later" for task in store.tasks(limit=1_000).tasks)
        assert restored or not trace.acknowledged(cut)

    assert met == {True, False}


def test_a_power_cut_after_a_backup(trace: DiskTrace, tmp_path: Path) -> None:
    """A backup is completely on disk before it is renamed into place."""
    (tmp_path / "sample").mkdir()
    sample = SampleStore(tmp_path / "sample")
    left = tmp_path / "left"
    left.mkdir()

    def reach(point: str) -> None:
        if point == "backup.checked":
            (made,) = sample.directory.glob("*.partial")
            kept[made.name] = made.read_bytes()
            trace.write_files_at_cut(len(trace.entries), left, random.Random(1))

    kept: dict[str, bytes] = {}
    runtime = replace(World().runtime(), crash_point=reach)
    backup(sample.path, str(sample.directory / "b.db"), runtime)

    ((name, content),) = kept.items()
    assert (left / name).read_bytes() == content
