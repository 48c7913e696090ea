"""Concurrent writes of one object's next version, and concurrent uploads of the same bytes."""

from __future__ import annotations

import hashlib
import io
from collections import Counter
from pathlib import Path

import pytest

import tessera
from tests.system.race.concurrency import events_of_type, processes, rounds, run_in_threads

pytestmark = pytest.mark.costly


MIB = 1 << 20


@pytest.mark.parametrize("expected", [None, 1])
def test_a_version_has_one_writer(handles: list[tessera.Tessera], expected: int | None) -> None:
    """Of 12 threads that expect the same version, one writes the next version and 11 get a conflict."""

    def race(number: int) -> None:
        key = f"k{number}"
        if expected is not None:
            handles[0].put_object("kits", key, b"first")
        responses = run_in_threads(
            12, lambda n: handles[n % 2].put_object("kits", key, b"%d" % n * 1_000, expected)
        )
        (won,) = [n for n, response in enumerate(responses) if response != "version_conflict"]
        assert responses[won].version == (expected or 0) + 1
        assert handles[1].get_object("kits", key) == b"%d" % won * 1_000
        assert len(handles[0].object_history("kits", key).versions) == (expected or 0) + 1

    for number in rounds(15):
        race(number)
    kits = next(bucket for bucket in handles[0].buckets() if bucket.name == "kits")
    metas = handles[0].list_objects("kits", limit=1_000).objects
    assert (kits.objects, kits.bytes) == (len(metas), sum(meta.size for meta in metas))


def test_versions_never_decrease(handles: list[tessera.Tessera]) -> None:
    """During writes, readers always find the object, its version never decreases, and its bytes match."""
    handles[0].put_object("kits", "k", b"1")

    def action(n: int) -> list[int]:
        store = handles[n % 2]
        seen = [1]
        for _ in range(25):
            if n < 4:
                try:
                    meta = store.put_object("kits", "k", b"%d" % (seen[-1] + 1), seen[-1])
                except tessera.TesseraError as conflict:
                    seen.append(conflict.extra["current_version"])
                else:
                    seen.append(meta.version)
            else:
                content = store.object_content("kits", "k")
                assert b"".join(content.pieces) == b"%d" % content.version
                seen.append(content.version)
        return seen

    for seen in run_in_threads(12, action):
        assert isinstance(seen, list)
        assert seen == sorted(seen)
    versions = [meta.version for meta in handles[0].object_history("kits", "k", limit=1_000).versions]
    assert versions == list(range(1, len(versions) + 1))


def test_processes_share_an_object(path: str, tmp_path: Path) -> None:
    """Four processes write one object. Its history has no gaps or duplicates and matches their responses."""
    with tessera.open(path) as store, processes(4, path, tmp_path) as workers:
        for process in workers:
            process.send("put", key="k", times=25)
        responses = [response for process in workers for response in process.done()]
        won = {
            response["version"]: response["sha256"]
            for response in responses
            if response != "version_conflict"
        }
        history = store.object_history("kits", "k", limit=1_000).versions
        assert len(responses) == 100
        assert Counter(map(str, responses))["version_conflict"] == 100 - len(history)
        assert won == {meta.version: meta.sha256 for meta in history}
        assert [meta.version for meta in history] == list(range(1, len(history) + 1))


def test_concurrent_identical_uploads_create_one_blob(handles: list[tessera.Tessera]) -> None:
    """Twelve threads that upload the same content, as bytes or as a stream, create one blob."""

    def race(number: int) -> None:
        data = bytes([number]) * (MIB + 7)
        responses = run_in_threads(12, lambda n: handles[n % 2].put_blob(data if n % 3 else io.BytesIO(data)))
        assert set(responses) == {hashlib.sha256(data).hexdigest()}
        assert handles[0].get_blob(responses[0]) == data

    for number in rounds(5):
        race(number)
    assert len(events_of_type(handles[0], "blob_stored")) == len(rounds(5))
    handles[1].reap()
    connection = handles[0]._transport._engine._writer.connection
    assert connection.execute("select count(*) from chunks").get == 2 * len(rounds(5))
    assert connection.execute("select count(*) from uploads").get == 0


def test_reaping_does_not_disturb_uploads(handles: list[tessera.Tessera]) -> None:
    """Continuous reaping does not remove the chunks of uploads in progress."""

    def action(n: int) -> list[str]:
        if n < 2:
            for _ in range(60):
                handles[n].reap()
            return []
        bodies = [bytes([n, m]) * MIB for m in range(3)]
        return [handles[n % 2].put_blob(io.BytesIO(body)) for body in bodies]

    for names in run_in_threads(6, action):
        for name in names:
            assert hashlib.sha256(handles[0].get_blob(name)).hexdigest() == name
