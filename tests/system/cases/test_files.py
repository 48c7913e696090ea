"""Blobs and objects: ranges, partial uploads, corruption and rejected writes."""

from __future__ import annotations

import hashlib
import io
import json
from contextlib import closing
from functools import partial
from typing import Any

import pytest

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import dump, refused
from tests.support.work import cpu_seconds
from tests.system.cases.crashable_store import CrashableStore
from tests.system.crash.files import assert_files_consistent

MIB = 1 << 20
TEN = b"0123456789"


def read_range(harness: StoreHarness, header: str | None) -> tuple[bytes, bool, int] | str:
    """Read ten stored bytes with a `Range` header. Return (bytes, is partial, offset) or the error code.

    Asserts that a blob, an object and an explicit object version give the same response.
    """
    sha256 = harness.store.put_blob(TEN)
    if not harness.store.list_objects("nouns").objects:
        harness.store.put_object("nouns", "k", TEN)
    responses = []
    for operation, fields in (
        ("get_blob", {"sha256": sha256}),
        ("get_object", {"bucket": "nouns", "key": "k"}),
        ("get_object", {"bucket": "nouns", "key": "k", "version": 1}),
    ):
        try:
            content = harness.raw(operation, json.dumps({**fields, "range": header}).encode())
        except Exception as error:
            responses.append(error.code)
        else:
            assert content.size == 10
            responses.append((b"".join(content.pieces), content.partial, content.first))
    assert responses == [responses[0]] * 3
    return responses[0]


def test_b03_expensive_range_headers(harness: StoreHarness) -> None:
    """B03: a header with thousands of ranges or digits is handled or rejected within 50 ms."""
    pairs = ",".join(f"{n}-{n + 5}" for n in range(10_000))
    for header, expected in (
        (f"bytes={pairs}", (TEN, False, 0)),
        ("bytes=" + "9" * 100_000, (TEN, False, 0)),
        ("bytes=" + "9" * 100_000 + "-", "range_not_satisfiable"),
        ("bytes=0-" + "9" * 100_000, (TEN, True, 0)),
        ("bytes=-" + "9" * 100_000, (TEN, True, 0)),
        ("bytes=0-1,0-1,0-1", (TEN, False, 0)),
        ("bytes=" + "0-," * 21_000, (TEN, False, 0)),
    ):
        assert read_range(harness, header) == expected
        assert cpu_seconds(partial(read_range, harness, header)) < 4 * 0.05  # a put and three gets


def test_b05_suffix_ranges(harness: StoreHarness) -> None:
    """B05: a suffix range of 0 bytes is unsatisfiable, and one longer than the content returns all of it."""
    assert read_range(harness, "bytes=-0") == "range_not_satisfiable"
    assert read_range(harness, "bytes=-1") == (b"9", True, 9)
    for header in ("bytes=-10", "bytes=-11", "bytes=-99999999999999999999"):
        assert read_range(harness, header) == (TEN, True, 0)


def test_b06_range_covering_all_content(harness: StoreHarness) -> None:
    """B06: a range that covers all the content is still a partial response, for blobs and objects."""
    for header in ("bytes=0-9", "bytes=0-"):
        assert read_range(harness, header) == (TEN, True, 0)


def test_b07_invalid_ranges_are_ignored(harness: StoreHarness) -> None:
    """B07: unknown units, bad syntax and non-ASCII digits are ignored, and the unit is case-insensitive."""
    for header in (
        "invalid",
        "bytes",
        "bytes=",
        "bytes=a-b",
        "items=0-5",
        "bytes=0-5x",
        "bytes = 0-4",
        "bytes=\u0660-\u0664",
        "bytes=0-4, bytes=5-6",
        "",
    ):
        assert read_range(harness, header) == (TEN, False, 0)
    assert read_range(harness, "BYTES=0-4") == (TEN[:5], True, 0)


def put(harness: StoreHarness, data: bytes) -> Any:
    return harness.store.put_object("nouns", "k", io.BytesIO(data))


@pytest.mark.costly
def test_b14_put_is_atomic_under_crashes(harness: StoreHarness) -> None:
    """B14: a put that crashes is stored completely or not at all, is cleaned up, and can be retried."""
    data = hashlib.shake_256(b"b14").digest(2 * MIB + 5)
    crashable = CrashableStore(harness)
    nth = 1
    outcomes = set()
    while crashable.crash_during(lambda: put(harness, data), nth):
        with closing(open_sqlite(harness.path)) as file:
            assert_files_consistent(file)
        stored = bool(harness.store.list_objects("nouns").objects)
        outcomes.add(stored)
        if stored:
            assert harness.store.get_object("nouns", "k") == data
            break
        refused(harness, "not_found", harness.store.get_blob, hashlib.sha256(data).hexdigest())
        harness.world.pass_seconds(3_600)
        harness.store.reap()
        assert dump(harness.path)["chunks"] == dump(harness.path)["uploads"] == []
        nth += 1
    assert outcomes == {False, True}
    assert nth > 12  # read, written and commit points, for three chunks and the final transaction


def test_b14_interrupted_upload(harness: StoreHarness) -> None:
    """B14: an interrupted upload is not readable under the hash of the partial or of the full content."""

    class Torn(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            if self.tell() >= MIB:
                raise ConnectionResetError
            return super().read(size)

    data = bytes(2 * MIB)
    with pytest.raises(ConnectionResetError):
        harness.store.put_object("nouns", "k", Torn(data))
    for part in (data, data[:MIB]):
        refused(harness, "not_found", harness.store.get_blob, hashlib.sha256(part).hexdigest())
    refused(harness, "not_found", harness.store.get_object, "nouns", "k")


@pytest.mark.costly
def test_b14_flipped_bit_fails_all_reads(harness: StoreHarness) -> None:
    """B14: one flipped bit on disk fails every read by hash or key, even of an unaffected range."""
    data = hashlib.shake_256(b"bit").digest(3 * MIB)
    meta = harness.store.put_object("nouns", "k", data)
    harness.store.close()
    raw = harness.path.read_bytes()
    place = raw.index(data[2 * MIB + 100 : 2 * MIB + 164])
    harness.path.write_bytes(raw[:place] + bytes([raw[place] ^ 1]) + raw[place + 1 :])
    harness.reopened()

    for part in ({}, {"start": 0, "stop": 1}, {"start": -1}):
        refused(harness, "unavailable", harness.store.get_blob, meta.sha256, **part)
        refused(harness, "unavailable", harness.store.get_object, "nouns", "k", **part)
    assert harness.store.object_meta("nouns", "k") == meta


@pytest.mark.costly
def test_b15_rejected_writes_leave_nothing(harness: StoreHarness) -> None:
    """B15: a version conflict or an upload one byte over 16 MiB changes no version, blob, total or event."""
    harness.store.put_object("nouns", "k", b"first")
    full = bytes(16 * MIB)
    before = dump(harness.path)
    log = harness.log()
    refused(harness, "version_conflict", harness.store.put_object, "nouns", "k", full, 7)
    refused(harness, "invalid_request", harness.store.put_object, "nouns", "k", full + b"x", 1)
    with pytest.raises(Exception, match="larger"):
        harness.store.put_object("nouns", "k", io.BytesIO(full + b"x"), 1)
    harness.store.reap()

    after = dump(harness.path)
    del before["meta"], after["meta"]  # holds the time of the last reap
    assert after == before
    assert harness.log() == log
