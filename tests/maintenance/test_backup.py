"""Backups are complete, verified and consistent under concurrent writes, and never overwrite by accident."""

from __future__ import annotations

import os
import stat
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.errors import InvalidRequest, NotFound, TesseraError, Unavailable
from tessera.maintenance.backup import backup
from tessera.testing import open_on_loop
from tests.maintenance import busy
from tests.maintenance.conftest import SampleStore
from tests.maintenance.sample_data import contents, sql

FULL = """
import resource, sys, tessera
with tessera.open(sys.argv[1]) as store:
    resource.setrlimit(resource.RLIMIT_FSIZE, (int(sys.argv[3]),) * 2)
    try:
        store.backup(sys.argv[2], force=True)
    except tessera.TesseraError as error:
        sys.exit(f"{error.code}: {error.detail}")
"""


def names(directory: Path) -> set[str]:
    """Return the file names in a directory, except for the store's own files."""
    return {file.name for file in directory.iterdir() if not file.name.startswith("store.db")}


def test_a_backup_contains_every_row(sample: SampleStore) -> None:
    """A backup is one owner-only file that contains every row and opens as a store."""
    with sample.open() as store:
        made = store.backup(sample.directory / "b.db")
        last = store.events(limit=10_000)[-1]
    copy = made.file

    assert contents(copy) == contents(sample.path)
    assert (made.bytes, made.verified.ok) == (os.stat(copy).st_size, True)
    assert (made.last_seq, made.last_event_at) == (last.seq, last.at)
    assert names(sample.directory) == {"b.db"}
    assert stat.S_IMODE(os.stat(copy).st_mode) == 0o600
    with sample.open(copy) as store:
        assert store.task("held").state == "leased"
        assert store.verify().ok


def test_a_backup_needs_no_sidecar_files(sample: SampleStore) -> None:
    """A backup can be restored from a read-only directory, because it needs no write-ahead log."""
    directory = sample.directory / "shelf"
    directory.mkdir()
    with sample.open() as store:
        store.backup(directory / "b.db")
    directory.chmod(0o500)
    try:
        restored = sample.restore(str(directory / "b.db"), str(sample.directory / "new.db"))
        assert names(directory) == {"b.db"}
    finally:
        directory.chmod(0o700)

    assert restored.epoch.leases_ended == 1


@pytest.mark.costly
def test_backups_are_consistent_under_concurrent_writes(sample: SampleStore) -> None:
    """Under concurrent writes, each backup is consistent and contains everything acknowledged before it."""
    processes = [
        subprocess.Popen(
            [sys.executable, busy.__file__, sample.path, f"p{n}"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        for n in range(2)
    ]
    acknowledged: list[str] = [process.stdout.readline().strip() for process in processes]
    stop = threading.Event()
    with tessera.open(sample.path) as store:

        def work(name: str) -> None:
            number = 0
            while not stop.is_set():
                number += 1
                task_id = store.enqueue(queue="q", kind=name, brief={}, task_id=f"{name}-{number}")
                lease = store.claim("q", name, kinds=[name])
                store.submit(task_id, lease.fencing_token, number, f"{name}-{number}")
                acknowledged.append(task_id)

        threads = [threading.Thread(target=work, args=(f"t{n}",)) for n in range(3)]
        for thread in threads:
            thread.start()
        before = []
        for round_number in range(4):
            for process in processes:
                acknowledged.append(process.stdout.readline().strip())
            before.append(set(acknowledged))
            made = store.backup(sample.directory / f"{round_number}.db")
            assert made.verified.ok
        stop.set()
        for thread in threads:
            thread.join()
    for process in processes:
        process.communicate("\n")
        assert process.returncode == 0
    for round_number, known in enumerate(before):
        kept = contents(str(sample.directory / f"{round_number}.db"))["results"]
        assert {f"{task_id}" for task_id in known} <= {row[1] for row in kept}


def test_backup_works_with_the_event_loop_engine(sample: SampleStore) -> None:
    """Backups also work with the event-loop engine."""
    with open_on_loop(sample.path, runtime=sample.world.runtime()) as store:
        store.enqueue(queue="q", kind="k", brief={}, task_id="new")
        file = store.backup(sample.directory / "b.db").file

    assert contents(file) == contents(sample.path)


def test_an_existing_file_is_kept(sample: SampleStore) -> None:
    """An existing file is replaced only with `force`."""
    file = sample.directory / "b.db"
    file.write_text("mine")
    with sample.open() as store:
        with pytest.raises(InvalidRequest, match="exists"):
            store.backup(file)
        assert file.read_text() == "mine"
        store.backup(file, force=True)

    assert contents(str(file)) == contents(sample.path)


def test_a_file_created_during_the_backup_is_kept(sample: SampleStore) -> None:
    """A file that is created during the backup is not replaced either."""
    file = sample.directory / "b.db"
    with sample.open() as store, pytest.raises(InvalidRequest, match="exists"):
        store.backup(file, tell=lambda what, done, of: file.write_text("mine"))

    assert file.read_text() == "mine"
    assert names(sample.directory) == {"b.db"}


def refused(sample: SampleStore, kind: type[TesseraError], words: str, file: Path, **options: Any) -> None:
    """Assert that a backup fails and leaves no files behind."""
    before = names(sample.directory)
    with sample.open() as store, pytest.raises(kind, match=words):
        store.backup(file, **options)
    assert names(sample.directory) == before
    with sample.open() as store:
        assert store.verify().ok


def test_a_store_is_not_backed_up_onto_itself(sample: SampleStore) -> None:
    """The store's path, links to it and its sidecar files are rejected, even with `force`."""
    (sample.directory / "link.db").symlink_to(sample.path)
    os.link(sample.path, sample.directory / "twin.db")
    for name in ("store.db", "link.db", "twin.db", "store.db-wal", "store.db-shm", "store.db-journal"):
        refused(sample, InvalidRequest, "onto itself", sample.directory / name, force=True)


def test_invalid_destinations_are_rejected(sample: SampleStore) -> None:
    """A directory, an invalid name, a missing directory and a store in use are rejected as destinations."""
    refused(sample, InvalidRequest, "is a directory", sample.directory)
    refused(sample, InvalidRequest, "NUL", sample.directory / "b\0.db")
    refused(sample, InvalidRequest, "directory .* does not exist", sample.directory / "missing" / "b.db")
    with sample.open(str(sample.directory / "other.db")):
        refused(sample, InvalidRequest, "used as a store", sample.directory / "other.db", force=True)


def test_backing_up_a_missing_store_does_not_create_it(sample: SampleStore) -> None:
    """Backing up a missing store does not create it."""
    with pytest.raises(NotFound):
        backup(str(sample.directory / "no.db"), str(sample.directory / "b.db"), sample.world.runtime())
    assert names(sample.directory) == set()


def test_a_corrupt_store_is_backed_up_only_with_unsound(sample: SampleStore) -> None:
    """A corrupt store is backed up only with `unsound`, and the result reports the failed verification."""
    sql(sample.path, "update counts set ready = 77 where queue = 1")
    file = sample.directory / "b.db"
    with sample.open() as store:
        with pytest.raises(Unavailable, match="queue q has a stored count of 77 ready") as raised:
            store.backup(file)
        assert raised.value.definite
        assert names(sample.directory) == set()
        assert not store.backup(file, unsound=True).verified.ok

    assert contents(str(file)) == contents(sample.path)


@pytest.mark.parametrize("corrupt", [lambda blob: blob[:-4096], lambda blob: blob[:9_000] + b"\x00" * 40_000])
def test_a_bad_copy_is_discarded(sample: SampleStore, corrupt: Callable[[bytes], bytes]) -> None:
    """A truncated or corrupted copy is detected and deleted."""

    def reach(point: str) -> None:
        if point == "backup.copied":
            (made,) = sample.directory.glob("*.partial")
            made.write_bytes(corrupt(made.read_bytes()))

    runtime = replace(sample.world.runtime(), crash_point=reach)
    with pytest.raises(Unavailable):
        backup(sample.path, str(sample.directory / "b.db"), runtime)

    assert names(sample.directory) == set()


@pytest.mark.costly
@pytest.mark.parametrize("free_bytes", [0, 4_096, 100_000])
def test_a_full_disk_keeps_the_previous_backup(sample: SampleStore, free_bytes: int) -> None:
    """A full disk is reported, leaves no partial file, and keeps the previous backup."""
    file = sample.directory / "b.db"
    file.write_text("an older one")
    with sample.open() as store:  # make the store too large to fit
        store.enqueue(queue="q", kind="k", brief={"x": "y" * 200_000})
    ran = subprocess.run(
        [sys.executable, "-c", FULL, sample.path, str(file), str(free_bytes)],
        capture_output=True,
        text=True,
        check=False,
    )

    assert ran.returncode == 1
    assert ran.stderr.startswith("unavailable: ")
    assert names(sample.directory) == {"b.db"}
    assert file.read_text() == "an older one"


def test_maintenance_rejects_a_service_url(unreachable_url: str) -> None:
    """Verify, backup, restore and doctor reject a service URL and point to the store's own machine."""
    url = unreachable_url
    with tessera.open(url, key="none") as store:
        for action in (
            store.verify,
            lambda: store.backup("b.db"),
            lambda: tessera.restore("b.db", url),
            lambda: tessera.doctor(url),
        ):
            with pytest.raises(InvalidRequest, match=r"on the (store|service)'s machine"):
                action()
