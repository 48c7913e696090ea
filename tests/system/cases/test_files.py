"""Blobs and objects: ranges, half uploads, damage, refused writes that leave something."""

from __future__ import annotations

import hashlib
import io
import json
import time
from contextlib import closing
from typing import Any

import apsw
import pytest

from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused
from tests.system.cases.mortal import Mortal
from tests.system.crash.files import assert_files_whole

MIB = 1 << 20
TEN = b"0123456789"


def ask(harness: StoreHarness, header: str | None) -> tuple[bytes, bool, int] | str:
    """What a `Range` header is answered with for ten bytes: those given, whether they are a part, and where
    they begin; or the code of the refusal. The same for a blob, an object, and a version of it.
    """
    sha256 = harness.store.put_blob(TEN)
    if not harness.store.list_objects("nouns").objects:
        harness.store.put_object("nouns", "k", TEN)
    answers = []
    for verb, fields in (
        ("get_blob", {"sha256": sha256}),
        ("get_object", {"bucket": "nouns", "key": "k"}),
        ("get_object", {"bucket": "nouns", "key": "k", "version": 1}),
    ):
        try:
            content = harness.raw(verb, json.dumps({**fields, "range": header}).encode())
        except Exception as refusal:
            answers.append(refusal.code)
        else:
            assert content.size == 10
            answers.append((b"".join(content.pieces), content.partial, content.first))
    assert answers == [answers[0]] * 3
    return answers[0]


def test_b03_ranges_that_cost_time(harness: StoreHarness) -> None:
    """B03: a header of thousands of ranges or endless digits is ignored or refused within 50 ms."""
    ask(harness, None)
    pairs = ",".join(f"{n}-{n + 5}" for n in range(10_000))
    for header, right in (
        (f"bytes={pairs}", (TEN, False, 0)),
        ("bytes=" + "9" * 100_000, (TEN, False, 0)),
        ("bytes=" + "9" * 100_000 + "-", "range_not_satisfiable"),
        ("bytes=0-" + "9" * 100_000, (TEN, True, 0)),
        ("bytes=-" + "9" * 100_000, (TEN, True, 0)),
        ("bytes=0-1,0-1,0-1", (TEN, False, 0)),
        ("bytes=" + "0-," * 21_000, (TEN, False, 0)),
    ):
        start = time.process_time()  # of which the disk takes none
        assert ask(harness, header) == right
        assert time.process_time() - start < 4 * 0.05  # a put and three gets


def test_b05_the_last_bytes(harness: StoreHarness) -> None:
    """B05: of the last 0 bytes there are none; the last 1, 10, 11 and very many are cut at the first byte."""
    assert ask(harness, "bytes=-0") == "range_not_satisfiable"
    assert ask(harness, "bytes=-1") == (b"9", True, 9)
    for header in ("bytes=-10", "bytes=-11", "bytes=-99999999999999999999"):
        assert ask(harness, header) == (TEN, True, 0)


def test_b06_a_range_of_everything(harness: StoreHarness) -> None:
    """B06: a range that happens to cover all is a part like others, for blobs, objects and versions alike."""
    for header in ("bytes=0-9", "bytes=0-"):
        assert ask(harness, header) == (TEN, True, 0)


def test_b07_ranges_that_are_none(harness: StoreHarness) -> None:
    """B07: another unit or bad syntax is ignored; the unit's case is not; other scripts' digits are none."""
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
        assert ask(harness, header) == (TEN, False, 0)
    assert ask(harness, "BYTES=0-4") == (TEN[:5], True, 0)


def put(harness: StoreHarness, data: bytes) -> Any:
    return harness.store.put_object("nouns", "k", io.BytesIO(data))


def test_b14_a_put_that_dies_anywhere(harness: StoreHarness) -> None:
    """B14: wherever a put dies, there is nothing of it or all of it; what it leaves is swept, and it can be
    made again.
    """
    data = hashlib.shake_256(b"b14").digest(2 * MIB + 5)
    mortal, nth = Mortal(harness), 1
    outcomes = set()
    while mortal.dies_in(lambda: put(harness, data), nth):
        with closing(apsw.Connection(str(harness.path))) as file:
            assert_files_whole(file)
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
    assert nth > 12  # read, written and the commit of each of three chunks and of the end


def test_b14_an_upload_that_breaks_off(harness: StoreHarness) -> None:
    """B14: half an upload is absent, under its own hash and under that of the whole."""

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


def test_b14_a_flipped_bit(harness: StoreHarness) -> None:
    """B14: one bit flipped on disk, and no byte is given, by hash or by key, nor of a range elsewhere."""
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


def test_b15_writes_that_are_refused_leave_nothing(harness: StoreHarness) -> None:
    """B15: a lost comparison and a byte too many, at 16 MiB and through a file, leave no version, no blob, no
    total and no line of the log.
    """
    harness.store.put_object("nouns", "k", b"first")
    full = bytes(16 * MIB)
    before, log = dump(harness.path), harness.log()
    refused(harness, "version_conflict", harness.store.put_object, "nouns", "k", full, 7)
    refused(harness, "invalid_request", harness.store.put_object, "nouns", "k", full + b"x", 1)
    with pytest.raises(Exception, match="larger"):
        harness.store.put_object("nouns", "k", io.BytesIO(full + b"x"), 1)
    harness.store.reap()

    after = dump(harness.path)
    del before["meta"], after["meta"]  # when the reaper ran
    assert after == before
    assert harness.log() == log
