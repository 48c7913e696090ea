"""Staged uploads are invisible until published, and are swept if they are abandoned."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Iterator
from typing import Any

import pytest

from tessera.access.grants import OWNER
from tessera.core.errors import TesseraError
from tessera.core.limits import UPLOAD_SECONDS
from tessera.data.files.blobs import sweep
from tessera.data.files.models import PutBlob
from tessera.data.files.uploads import put_blob
from tessera.storage.operations import TakeBytes, VerbStep, Work
from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused

MIB = 1 << 20


def staged(harness: StoreHarness, chunks: int) -> Iterator[int]:
    """Start an upload from a file, yield after each staged chunk, and publish at the end."""
    act = put_blob(PutBlob())
    step = next(act)
    taken = 0
    engine = harness.store._transport._engine
    try:
        while True:
            if isinstance(step, TakeBytes):
                yield taken
                step = act.send(b"x" * MIB if taken < chunks else b"")
                taken += 1
            elif isinstance(step, Work):
                step = act.send(step.compute())
            else:
                run = engine.submit if isinstance(step, VerbStep) else None
                came = (
                    run(step.verb, OWNER, step.ask).result()
                    if run
                    else engine.read(step.verb, OWNER, step.ask)
                )
                step = act.send(came)
    except StopIteration as end:
        blob = end.value
    assert blob.sha256 == hashlib.sha256(b"x" * MIB * chunks).hexdigest()


def left(harness: StoreHarness) -> tuple[int, int]:
    """Return the numbers of uploads and chunks."""
    tables = dump(harness.path)
    return len(tables["uploads"]), len(tables["chunks"])


def unpublished_upload(harness: StoreHarness, chunks: int) -> Iterator[int]:
    """Return an upload that has staged all its chunks but is not published yet."""
    put = staged(harness, chunks)
    for taken in put:
        if taken == chunks:
            return put
    raise AssertionError("it ended early")


def test_an_abandoned_put_is_swept_after_an_hour(harness: StoreHarness) -> None:
    """Abandoned chunks are kept for an hour, then deleted in batches without counting as reaped."""
    unpublished_upload(harness, 10)
    harness.world.pass_seconds(UPLOAD_SECONDS - 0.000001)
    harness.store.reap()
    assert left(harness) == (1, 10)

    harness.world.pass_seconds(0.000001)
    harness.world.reached.clear()
    assert harness.store.reap() == 0
    assert left(harness) == (0, 0)
    assert harness.world.reached.count("sweep.written") == 3


def test_each_chunk_extends_the_deadline(harness: StoreHarness) -> None:
    """A slow put is not swept as long as its chunks come less than an hour apart."""
    put = staged(harness, 3)
    for _ in put:
        harness.world.pass_seconds(UPLOAD_SECONDS - 1)
        harness.store.reap()

    assert harness.store.get_blob(hashlib.sha256(b"x" * MIB * 3).hexdigest()) == b"x" * MIB * 3
    assert left(harness) == (0, 3)


@pytest.mark.parametrize("ended", [False, True])
def test_swept_upload_cannot_continue(harness: StoreHarness, ended: bool) -> None:
    """An upload whose chunks were swept can neither continue nor be published."""
    put = staged(harness, 8)
    for taken in put:
        if taken == (8 if ended else 5):
            break
    harness.world.pass_seconds(UPLOAD_SECONDS)
    harness.store.reap()

    with pytest.raises(TesseraError, match="send the content again") as caught:
        list(put)
    assert (caught.value.code, caught.value.definite) == ("unavailable", True)
    assert dump(harness.path)["blobs"] == []
    harness.store.reap()
    assert left(harness) == (0, 0)


def test_partly_swept_upload_cannot_be_published(harness: StoreHarness) -> None:
    """An upload cannot be published once a sweep has deleted any of its chunks."""
    put = unpublished_upload(harness, 8)
    harness.world.pass_seconds(UPLOAD_SECONDS)
    harness.store._transport._engine.submit(lambda tx, runtime: sweep(tx, runtime)).result()
    assert left(harness) == (1, 4)
    with pytest.raises(TesseraError, match="send the content again"):
        list(put)
    harness.store.reap()
    assert left(harness) == (0, 0)


def test_partly_swept_upload_takes_no_further_chunk(harness: StoreHarness) -> None:
    """Otherwise it would count as complete again, with a gap in its content."""
    put = staged(harness, 8)
    while next(put) < 6:
        pass
    harness.world.pass_seconds(UPLOAD_SECONDS)
    harness.store._transport._engine.submit(sweep).result()

    with pytest.raises(TesseraError, match="send the content again"):
        next(put)
    assert left(harness) == (1, 2)


def test_concurrent_identical_uploads_create_one_blob(harness: StoreHarness) -> None:
    """Two interleaved uploads of the same content create one blob, and the second upload is swept."""
    first = unpublished_upload(harness, 2)
    second = unpublished_upload(harness, 2)
    list(first)
    list(second)

    assert [line.type for line in harness.log()].count("blob_stored") == 1
    harness.store.reap()
    assert left(harness) == (0, 2)
    assert len(harness.store.get_blob(hashlib.sha256(b"x" * MIB * 2).hexdigest())) == 2 * MIB


def test_concurrent_repairs_replace_the_blob_once(harness: StoreHarness) -> None:
    """Two uploads that both find a blob damaged repair it once, and the surplus chunks are swept."""
    data = b"x" * MIB * 2
    name = harness.store.put_blob(data)
    engine = harness.store._transport._engine
    engine._writer.connection.execute("update chunks set bytes = zeroblob(1048576) where chunk = 1")
    first = unpublished_upload(harness, 2)
    second = unpublished_upload(harness, 2)
    list(first)
    list(second)

    assert harness.store.get_blob(name) == data
    harness.store.reap()
    assert left(harness) == (0, 2)
    assert harness.store.get_blob(name) == data


def test_published_blob_is_never_swept(harness: StoreHarness) -> None:
    """A published blob is never swept."""
    name = harness.store.put_blob(io.BytesIO(b"kept"))
    harness.world.pass_seconds(10 * UPLOAD_SECONDS)
    harness.store.reap()

    assert harness.store.get_blob(name) == b"kept"


@pytest.mark.parametrize("piece", ["text", None, 5])
def test_file_that_yields_no_bytes_is_rejected(harness: StoreHarness, piece: Any) -> None:
    """A text file, or a non-blocking file without data, is rejected at any point of the upload."""

    class Odd(io.BytesIO):
        def read(self, size: int | None = -1) -> Any:
            return super().read(size) if self.tell() < len(self.getvalue()) else piece

    for before in (b"", b"some"):
        refused(harness, "invalid_request", harness.store.put_blob, Odd(before))
