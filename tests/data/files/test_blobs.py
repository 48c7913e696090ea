"""Storing and reading blobs."""

from __future__ import annotations

import hashlib
import io
import logging
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest

from tessera.core.errors import TesseraError
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import dump, refused, unchanged

MIB = 1 << 20
SIZES = (0, 1, MIB - 1, MIB, MIB + 1, 3 * MIB)


def some(size: int, seed: int = 0) -> bytes:
    """Generate bytes that are unique to the seed."""
    return hashlib.shake_256(bytes([seed])).digest(size)


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def corrupt(harness: StoreHarness, sql: str) -> None:
    """Corrupt the stored chunks, as a failing disk would."""
    with closing(open_sqlite(harness.path)) as file:
        file.execute(sql)


def chunks(harness: StoreHarness) -> int:
    """Return the number of stored chunks."""
    return len(dump(harness.path)["chunks"])


class Trickle(io.RawIOBase):
    """A file that gives its bytes in pieces of odd sizes, and may break off."""

    def __init__(self, data: bytes, *, breaks_at: int | None = None) -> None:
        self._file = io.BytesIO(data)
        self._sizes = iter([1, 70_000, 3, 1_048_576, 500_000] * 1_000)
        self._breaks_at = breaks_at

    def read(self, size: int = -1) -> bytes:
        if self._breaks_at is not None and self._file.tell() >= self._breaks_at:
            raise ConnectionResetError("the other side has gone")
        return self._file.read(min(size, next(self._sizes)))


@pytest.mark.costly
@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("given", [bytes, io.BytesIO, Trickle], ids=lambda given: given.__name__)
def test_blob_round_trip(harness: StoreHarness, size: int, given: Callable[[bytes], Any]) -> None:
    """What is stored, as bytes or through a file, comes back under its SHA-256, and its size is known."""
    data = some(size)
    name = harness.store.put_blob(given(data))

    assert name == sha256(data)
    assert harness.store.get_blob(name) == data
    assert (harness.store.blob_meta(name).sha256, harness.store.blob_meta(name).size) == (name, size)
    content = harness.store.blob_content(name)
    assert (content.first, content.length, content.size, content.partial) == (0, size, size, False)
    assert content.content_type == "application/octet-stream"


@pytest.mark.costly
def test_chunks_are_at_most_one_mib(harness: StoreHarness) -> None:
    """Content is stored in 1 MiB chunks, regardless of the sizes in which it is read."""
    for seed, given in enumerate((bytes, io.BytesIO, Trickle)):
        before = {row[:2] for row in dump(harness.path)["chunks"]}
        harness.store.put_blob(given(some(2 * MIB + 5, seed)))
        added = [row for row in dump(harness.path)["chunks"] if row[:2] not in before]
        assert sorted((number, len(data)) for _, number, data in added) == [(0, MIB), (1, MIB), (2, 5)]


def test_each_chunk_and_the_publish_commit_separately(harness: StoreHarness) -> None:
    """Each chunk is staged in its own transaction, and one more transaction publishes them all."""
    harness.world.reached.clear()
    harness.store.put_blob(some(3 * MIB + 1))

    written = [point for point in harness.world.reached if point.endswith((".written", "commit.before"))]
    assert [point for point in written if "commit" not in point] == ["stage_chunk.written"] * 4 + [
        "publish_blob.written"
    ]
    assert written.count("commit.before") == 5


def test_new_blob_records_one_event(harness: StoreHarness) -> None:
    """Storing new bytes is one event with hash, size and key, and none of the bytes."""
    keyed = harness.key(scopes=["store"])
    key_id = harness.key_id()
    name = keyed.put_blob(b"secret")

    line = harness.log()[-1]
    assert (line.type, line.key_id, line.data) == ("blob_stored", key_id, {"sha256": name, "size": 6})
    assert line.queue is line.task_id is None


@pytest.mark.costly
@pytest.mark.parametrize("size", SIZES)
def test_duplicate_bytes_write_nothing(harness: StoreHarness, size: int) -> None:
    """Storing existing content again writes nothing."""
    data = some(size)
    name = harness.store.put_blob(data)

    assert unchanged(harness, harness.store.put_blob, data) == name


def test_duplicate_file_upload_is_swept(harness: StoreHarness) -> None:
    """A duplicate uploaded from a file is staged, then swept by the next reap without an event."""
    data = some(2 * MIB)
    name = harness.store.put_blob(data)
    before = chunks(harness)
    lines = len(harness.log())

    assert harness.store.put_blob(io.BytesIO(data)) == name
    assert harness.store.reap() == 0
    assert (chunks(harness), len(harness.log())) == (before, lines)
    assert harness.store.get_blob(name) == data


@pytest.mark.costly
def test_blob_size_limit(harness: StoreHarness) -> None:
    """16 MiB are a blob; one byte more is rejected, and the store holds nothing of it after the next reap."""
    data = bytes(16 * MIB)
    harness.store.put_blob(data)
    refused(harness, "invalid_request", harness.store.put_blob, data + b"x")
    before = chunks(harness)
    with pytest.raises(TesseraError, match="16,777,216") as caught:
        harness.store.put_blob(io.BytesIO(data + b"x"))

    assert caught.value.code == "invalid_request"
    harness.store.reap()
    assert chunks(harness) == before == 16
    assert dump(harness.path)["uploads"] == []
    refused(harness, "not_found", harness.store.get_blob, sha256(data + b"x"))


@pytest.mark.parametrize("nothing", [None, 1, "text", [b"x"]], ids=repr)
def test_non_bytes_are_rejected(harness: StoreHarness, nothing: Any) -> None:
    """Only bytes and files of bytes can be stored."""
    refused(harness, "invalid_request", harness.store.put_blob, nothing)


def test_failing_source_stores_nothing(harness: StoreHarness) -> None:
    """If the bytes end in an error, the caller gets it, nothing can be read, and the sweep cleans up."""
    with pytest.raises(ConnectionResetError):
        harness.store.put_blob(Trickle(some(3 * MIB), breaks_at=2 * MIB))
    assert chunks(harness) > 0
    for part in (some(3 * MIB), some(3 * MIB)[: 2 * MIB]):
        refused(harness, "not_found", harness.store.get_blob, sha256(part))

    harness.store.reap()
    assert (chunks(harness), dump(harness.path)["uploads"]) == (0, [])


SLICES = [
    (None, None), (0, None), (0, 0 + 1), (5, 10), (MIB - 1, MIB + 1), (MIB, 2 * MIB), (2 * MIB, 9 * MIB),
    (2 * MIB + 4, None), (-1, None), (-3 * MIB, None), (-99 * MIB, None), (0, 99 * MIB),
]  # fmt: skip


@pytest.mark.costly
@pytest.mark.parametrize("part", SLICES, ids=str)
def test_slices_match_python_slices(harness: StoreHarness, part: tuple[int | None, int | None]) -> None:
    """A slice gives the bytes that the same slice of Python's gives, and says where they are."""
    data = some(2 * MIB + 5)
    name = harness.store.put_blob(data)
    start, stop = part

    assert harness.store.get_blob(name, start, stop) == data[start:stop]
    content = harness.store.blob_content(name, start, stop)
    assert content.length == len(data[start:stop])
    assert data[content.first :].startswith(data[start:stop])
    assert content.size == len(data)


def test_slice_read_buffers_only_the_slice(harness: StoreHarness) -> None:
    """Only the requested slice is kept in memory during verification."""
    name = harness.store.put_blob(some(3 * MIB))

    pieces = harness.store.blob_content(name, MIB - 2, MIB + 3).pieces
    assert [len(piece) for piece in pieces] == [2, 3]


def test_invalid_slices_are_rejected(harness: StoreHarness) -> None:
    """A slice past the end is `range_not_satisfiable`, and an inexpressible one is `invalid_request`."""
    name = harness.store.put_blob(b"0123456789")
    empty = harness.store.put_blob(b"")
    for start, stop in ((10, None), (10, 11), (99, 1_000)):
        rejection = refused(harness, "range_not_satisfiable", harness.store.get_blob, name, start, stop)
        assert rejection.extra == {"size": 10}
    refused(harness, "range_not_satisfiable", harness.store.get_blob, empty, 0, 1)
    for start, stop in ((5, 5), (5, 4), (-3, -1), (-3, 2), (None, 0)):
        refused(harness, "invalid_request", harness.store.get_blob, name, start, stop)

    assert harness.store.get_blob(empty) == b""


def test_invalid_hashes_are_rejected(harness: StoreHarness) -> None:
    """A hash must be 64 lowercase hex digits. An unknown hash is not found."""
    for name in ("", "0" * 63, "0" * 65, "A" * 64, "g" * 64, "0" * 64 + "\n", "../" + "0" * 61, 1, None):
        refused(harness, "invalid_request", harness.store.get_blob, name)
        refused(harness, "invalid_request", harness.store.blob_meta, name)
    refused(harness, "not_found", harness.store.get_blob, "0" * 64)
    refused(harness, "not_found", harness.store.blob_meta, "0" * 64)


def test_bytes_need_the_store_scope(harness: StoreHarness) -> None:
    """A key without the store scope neither stores nor reads, whatever else it may do; one with it may."""
    name = harness.store.put_blob(b"x")
    other = harness.key(scopes=["store"])
    stranger = harness.key(scopes=["admin"], effect_classes=["write-repo"])
    refused(harness, "forbidden", stranger.put_blob, b"y")
    refused(harness, "forbidden", stranger.put_blob, b"")
    refused(harness, "forbidden", stranger.put_blob, io.BytesIO(b"y"))
    refused(harness, "forbidden", stranger.get_blob, name)
    refused(harness, "forbidden", stranger.blob_meta, name)

    assert other.get_blob(other.put_blob(b"y")) == b"y"


def test_revocation_stops_an_upload(harness: StoreHarness) -> None:
    """An upload stops when its key becomes invalid, and none of it becomes readable."""
    keyed = harness.key(scopes=["store"])
    key_id = harness.key_id()
    data = some(3 * MIB)

    class Revoking(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            if self.tell() == 2 * MIB:
                harness.store.revoke_key(key_id)
            return super().read(size)

    with pytest.raises(TesseraError) as caught:
        keyed.put_blob(Revoking(data))
    assert caught.value.code == "unauthorized"
    refused(harness, "not_found", harness.store.get_blob, sha256(data))
    harness.world.pass_seconds(3_600)
    harness.store.reap()
    assert chunks(harness) == 0


SPOILED = {
    "a flipped bit": "update chunks set bytes = cast(substr(bytes, 1, 99) || x'00' || substr(bytes, 101) as"
    " blob) where chunk = 1",
    "a byte less": "update chunks set bytes = substr(bytes, 2) where chunk = 1",
    "a byte more": "update chunks set bytes = cast(bytes || x'00' as blob) where chunk = 2",
    "an empty chunk": "update chunks set bytes = x'' where chunk = 0",
    "a chunk that is gone": "delete from chunks where chunk = 2",
    "chunks that changed places": "update chunks set chunk = 1 - chunk + 100 where chunk < 2;"
    "update chunks set chunk = chunk - 100 where chunk >= 100",
    "a wrong size": "update blobs set size = size - 1",
    "no upload": "update blobs set upload = null",
}


@pytest.mark.costly
@pytest.mark.parametrize("damage", SPOILED)
def test_damaged_blob_is_never_returned(
    harness: StoreHarness, caplog: pytest.LogCaptureFixture, damage: str
) -> None:
    """No part of a damaged blob is returned. The read fails with `unavailable` and logs the blob's hash."""
    name = harness.store.put_blob(b"\xff" + some(2 * MIB + 4))
    harness.store.get_blob(name)
    corrupt(harness, SPOILED[damage])

    with caplog.at_level(logging.CRITICAL, "tessera"):
        refused(harness, "unavailable", harness.store.get_blob, name)
        refused(harness, "unavailable", harness.store.get_blob, name, 0, 1)
        refused(harness, "unavailable", harness.store.get_blob, name, -1)
    with caplog.at_level(logging.ERROR, "tessera.blobs"):
        refused(harness, "unavailable", harness.store.get_blob, name)
    assert [name in record.getMessage() for record in caplog.records] == [True]


@pytest.mark.costly
@pytest.mark.parametrize("given", [bytes, io.BytesIO], ids=lambda given: given.__name__)
@pytest.mark.parametrize(
    "damage", [damage for damage in SPOILED if damage not in ("a wrong size", "no upload")]
)
def test_storing_again_repairs_a_damaged_blob(
    harness: StoreHarness, damage: str, given: Callable[[bytes], Any]
) -> None:
    """Storing the bytes again replaces a damaged blob; the damaged chunks are swept by the next reap."""
    data = b"\xff" + some(2 * MIB + 4)
    name = harness.store.put_blob(data)
    corrupt(harness, SPOILED[damage])

    assert harness.store.put_blob(given(data)) == name
    assert harness.store.get_blob(name) == data
    harness.store.reap()
    assert (chunks(harness), dump(harness.path)["uploads"]) == (3, [])
    assert harness.store.get_blob(name) == data
