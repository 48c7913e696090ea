"""Batched and concurrent record writes."""

from __future__ import annotations

import multiprocessing
import threading
from typing import Any

import pytest
from msgspec.json import encode

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError, VersionConflict
from tessera.core.models import decode
from tessera.library import Tessera
from tessera.storage.sqlite.writer import Job
from tests.support.harness import StoreHarness
from tests.support.refusals import refused


def write(store: str, key: str, value: Any, expected_version: int | None = None) -> dict[str, Any]:
    """One write of a batch."""
    return dict(store=store, key=key, value=value, expected_version=expected_version)


def test_batch_writes_all_records(harness: StoreHarness) -> None:
    """A batch writes across record stores, in order, and records one event."""
    harness.store.put_record("a", "old", 0)
    before = len(harness.log())
    written = harness.store.put_records([write("a", "old", 1, 1), write("b", "new", 2)])

    assert [(record.store, record.key, record.version, record.value) for record in written] == [
        ("a", "old", 2, 1),
        ("b", "new", 1, 2),
    ]
    assert [harness.store.get_record(record.store, record.key) for record in written] == written
    (line,) = harness.log()[before:]
    assert line.data["records"][1] == {"store": "b", "key": "new", "version": 1}


def test_later_write_in_a_batch_sees_earlier_ones(harness: StoreHarness) -> None:
    """A later write of a batch sees the earlier ones: two versions, or a conflict with the first of them."""
    written = harness.store.put_records([write("s", "k", 1), write("s", "k", 2, 1), write("s", "k", 3, 2)])
    assert [record.version for record in written] == [1, 2, 3]
    assert [version.value for version in harness.store.record_history("s", "k").versions] == [1, 2, 3]
    twice = [write("s", "l", 1), write("s", "l", 2)]
    rejection = refused(harness, "version_conflict", harness.store.put_records, twice)
    assert (rejection.extra, rejection.detail[:9]) == ({"current_version": 1}, "writes[1]")


@pytest.mark.parametrize("place", [0, 1, 49, 99])
def test_one_conflict_fails_the_whole_batch(harness: StoreHarness, place: int) -> None:
    """One conflict among a hundred writes nothing, and says which write lost to which version."""
    harness.store.put_record("s", "taken", 0)
    writes = [write("s", f"k{n}", n) for n in range(100)]
    writes[place] = write("s", "taken", 1)
    rejection = refused(harness, "version_conflict", harness.store.put_records, writes)
    assert rejection.extra == {"current_version": 1}
    assert rejection.detail.startswith(f"writes[{place}]: ")


def test_invalid_batches_are_rejected(harness: StoreHarness) -> None:
    """A batch needs 1 to 100 complete writes. A reserved store or an unauthorized key fails all of it."""
    store = harness.store
    good = write("s", "k", 1)
    for writes in ([], [good] * 101, [good, {"store": "s"}], [good, 1], [good, good | {"version": 1}]):
        refused(harness, "invalid_request", store.put_records, writes)
    error = refused(harness, "invalid_request", store.put_records, [good, write("s", "l", 2**53)])
    assert error.detail.startswith("writes[1]: value")
    refused(harness, "forbidden", store.put_records, [good, write("negative.knowledge", "k", 1)])
    refused(harness, "forbidden", harness.key(scopes=["admin"]).put_records, [good])
    assert len(store.put_records([write("s", f"k{n}", n) for n in range(100)])) == 100


def test_concurrent_writes_behave_as_if_serial(harness: StoreHarness) -> None:
    """Concurrent writes behave as if serial: the first for each key wins and the others see its version."""
    run = OPERATIONS["put_record"].run()
    ask = OPERATIONS["put_record"].request
    batch = OPERATIONS["put_records"].request
    engine = harness.store._transport._engine
    documents = [b'{"store": "s", "key": "k%d", "value": %d}' % (n % 3, n) for n in range(9)]
    jobs = [Job(run, (OWNER, decode(document, ask))) for document in documents]
    losing = (
        b'{"writes": [{"store": "s", "key": "new", "value": 1}, {"store": "s", "key": "k0", "value": 1}]}'
    )
    jobs.append(Job(OPERATIONS["put_records"].run(), (OWNER, decode(losing, batch))))
    writer = engine._writer
    writer.begin()
    writer.attempt(jobs)
    writer.commit()
    assert [getattr(job.outcome, "version", None) for job in jobs[:4]] == [1, 1, 1, None]
    assert all(job.outcome.extra == {"current_version": 1} for job in jobs[3:])
    assert [record.value for record in harness.store.list_records("s").records] == [0, 1, 2]


def test_failed_batch_writes_nothing_in_a_shared_transaction(harness: StoreHarness) -> None:
    """A batch that fails partway writes nothing, even when it shares a transaction with other batches."""
    harness.store.put_record("s", "taken", 0)
    run = OPERATIONS["put_records"].run()
    ask = OPERATIONS["put_records"].request
    batches = [
        [write("s", "new", "lost"), write("s", "taken", "lost")],
        [write("s", "new", "won")],
        [write("s", "new", "late"), write("s", "other", "late")],
    ]
    jobs = [Job(run, (OWNER, decode(encode({"writes": batch}), ask))) for batch in batches]
    writer = harness.store._transport._engine._writer
    writer.begin()
    writer.attempt(jobs)
    writer.commit()
    assert [getattr(job.outcome, "code", "written") for job in jobs] == [
        "version_conflict",
        "written",
        "version_conflict",
    ]
    assert [version.value for version in harness.store.record_history("s", "new").versions] == ["won"]
    assert [record.key for record in harness.store.list_records("s").records] == ["new", "taken"]


def increments(store: Tessera, number: int) -> list[int]:
    """Increment a record repeatedly by compare-and-set."""
    made = []
    while len(made) < number:
        try:
            head = store.get_record("s", "count")
            made.append(store.put_record("s", "count", head.value + 1, head.version).version)
        except VersionConflict:
            continue
    return made


def test_racing_threads_lose_no_write(harness: StoreHarness) -> None:
    """With 12 threads, exactly one write wins each version, including the first, and none is lost."""
    store = harness.store
    store.put_record("s", "count", 0)
    made: list[int] = []
    firsts: list[object] = []

    def work() -> None:
        try:
            firsts.append(store.put_record("s", "first", 1).version)
        except TesseraError as rejection:
            firsts.append(rejection.extra)
        made.extend(increments(store, 10))

    crew = [threading.Thread(target=work) for _ in range(12)]
    for thread in crew:
        thread.start()
    for thread in crew:
        thread.join()
    assert sorted(made) == list(range(2, 122))
    assert store.get_record("s", "count").value == 120
    assert (firsts.count(1), firsts.count({"current_version": 1})) == (1, 11)


def raced(path: str, number: int, made: Any) -> None:
    with tessera.open(path) as store:
        made.put(increments(store, number))


@pytest.mark.costly
def test_racing_processes_lose_no_write(tmp_path: Any) -> None:
    """With 4 processes on one file, exactly one write wins each version."""
    path = str(tmp_path / "store.db")
    with tessera.open(path) as store:
        store.put_record("s", "count", 0)
        spawn = multiprocessing.get_context("spawn")
        made = spawn.Queue()
        crew = [spawn.Process(target=raced, args=(path, 20, made)) for _ in range(4)]
        for process in crew:
            process.start()
        versions = sorted(version for _ in crew for version in made.get(timeout=60))
        for process in crew:
            process.join()
        assert versions == list(range(2, 82))
        assert [
            version.value for version in store.record_history("s", "count", limit=1_000).versions
        ] == list(range(81))


def test_overlapping_batches_are_atomic(harness: StoreHarness) -> None:
    """Batches over the same keys in opposite order neither hang nor mix: each is whole or absent."""
    keys = [f"k{n}" for n in range(20)]
    for key in keys:
        harness.store.put_record("s", key, "start")
    won: list[str] = []

    def work(name: str, order: list[str]) -> None:
        for version in range(1, 11):
            try:
                harness.store.put_records([write("s", key, f"{name}{version}", version) for key in order])
                won.append(f"{name}{version}")
            except VersionConflict:
                pass

    crew = [
        threading.Thread(target=work, args=(name, order))
        for name, order in (("a", keys), ("b", keys[::-1]), ("c", keys))
    ]
    for thread in crew:
        thread.start()
    for thread in crew:
        thread.join()
    for version in range(2, len(won) + 2):
        (value,) = {harness.store.get_record("s", key, version).value for key in keys}
        assert value in won
