"""Multi-step operations on an event loop run the same steps without blocking the loop."""

from __future__ import annotations

import asyncio
import hashlib
import threading
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from tessera.access.grants import OWNER
from tessera.core.errors import TesseraError
from tessera.core.models import Nothing
from tessera.data.files.blobs import blob_meta, get_blob
from tessera.data.files.models import BlobRef, GetBlob, PutBlob, PutObject
from tessera.data.files.uploads import put_blob, put_object
from tessera.maintenance.reap import reap
from tessera.storage.operations import ReadStep, TakeBytes, VerbStep, Work
from tessera.storage.operations_async import run_steps_async
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.testing import World

MIB = 1 << 20


def on_loop(path: Path, scenario: Callable[[LoopEngine], Coroutine[Any, Any, None]]) -> None:
    """Run a scenario on a new event loop with its own engine."""

    async def main() -> None:
        engine = LoopEngine(str(path / "store.db"), World().runtime(), asyncio.get_running_loop())
        try:
            await scenario(engine)
        finally:
            engine.close()

    asyncio.run(main())


def chunked_body(
    data: bytes, size: int = 65_536, *, then: Exception | None = None
) -> Callable[[], Awaitable[bytes]]:
    """Simulate a socket that delivers a body in small chunks, yielding to the loop between them."""
    pieces = iter([data[offset : offset + size] for offset in range(0, len(data), size)])

    async def take() -> bytes:
        await asyncio.sleep(0)
        piece = next(pieces, b"")
        if not piece and then is not None:
            raise then
        return piece

    return take


@pytest.mark.parametrize("size", [0, 1, MIB, 2 * MIB + 5])
def test_upload_is_stored_in_chunks(tmp_path: Path, size: int) -> None:
    """A body that arrives in small pieces is stored in large chunks and reads back unchanged."""
    data = hashlib.shake_256(b"x").digest(size)

    async def scenario(engine: LoopEngine) -> None:
        blob = await run_steps_async(put_blob(PutBlob()), engine, OWNER, chunked_body(data))
        assert (blob.sha256, blob.size) == (hashlib.sha256(data).hexdigest(), size)
        content = await engine.read(get_blob, OWNER, GetBlob(blob.sha256))
        assert b"".join(content.pieces) == data
        assert len(content.pieces) == -(-size // MIB)

    on_loop(tmp_path, scenario)


def test_uploads_do_not_block_the_loop(tmp_path: Path) -> None:
    """Uploads and other operations run concurrently, and hashing happens in other threads."""
    threads = set()

    async def scenario(engine: LoopEngine) -> None:
        computed = engine.compute

        def recording_compute(work: Callable[[], Any], lane: str | None = None) -> asyncio.Future[Any]:
            def run() -> Any:
                threads.add(threading.get_ident())
                return work()

            return computed(run, lane)

        engine.compute = recording_compute
        puts = [
            run_steps_async(
                put_object(PutObject("nouns", f"k{n}")), engine, OWNER, chunked_body(bytes([n]) * MIB * 2)
            )
            for n in range(8)
        ]
        metas = await asyncio.gather(*puts)
        assert [meta.version for meta in metas] == [1] * 8
        assert len({meta.sha256 for meta in metas}) == 8

    on_loop(tmp_path, scenario)
    assert threads
    assert threading.get_ident() not in threads


def test_only_one_concurrent_create_succeeds(tmp_path: Path) -> None:
    """Of several uploads that expect to create an object, one succeeds and the others get a conflict."""

    async def scenario(engine: LoopEngine) -> None:
        puts = [
            run_steps_async(
                put_object(PutObject("nouns", "k")), engine, OWNER, chunked_body(bytes([n]) * MIB)
            )
            for n in range(8)
        ]
        results = await asyncio.gather(*puts, return_exceptions=True)
        lost = [result for result in results if isinstance(result, TesseraError)]
        assert [error.code for error in lost] == ["version_conflict"] * 7
        assert {error.extra["current_version"] for error in lost} == {1}

    on_loop(tmp_path, scenario)


def test_interrupted_upload_is_not_readable(tmp_path: Path) -> None:
    """An interrupted upload is never readable. The next reap removes its chunks after an error, and a later
    reap after a cancellation.
    """
    gone = ConnectionResetError("the client has gone")

    async def scenario(engine: LoopEngine) -> None:
        with pytest.raises(ConnectionResetError):
            await run_steps_async(put_blob(PutBlob()), engine, OWNER, chunked_body(bytes(2 * MIB), then=gone))
        staged = asyncio.Event()

        async def stalls() -> bytes:
            if staged.is_set():
                await asyncio.Event().wait()
            staged.set()
            return bytes(MIB)

        task = asyncio.ensure_future(run_steps_async(put_blob(PutBlob()), engine, OWNER, stalls))
        await staged.wait()
        while not await engine.submit(has_staged_upload):
            pass
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        await engine.submit(reap, OWNER, Nothing())
        for size in (MIB, 2 * MIB):
            with pytest.raises(TesseraError, match="the blob does not exist"):
                await engine.read(blob_meta, OWNER, BlobRef(hashlib.sha256(bytes(size)).hexdigest()))

    on_loop(tmp_path, scenario)


def has_staged_upload(tx: Any, runtime: Any) -> bool:
    """Return True if the second upload has staged its chunk. The first upload is already due for removal."""
    return tx.one("upload_left_behind", now=tx.now + 10**12) is not None


def test_multi_step_operation_runs_without_an_engine() -> None:
    """A multi-step operation can be driven without an engine: it yields requests and receives results."""
    steps = put_blob(PutBlob())
    assert isinstance(next(steps), TakeBytes)
    work = steps.send(b"x" * MIB)
    assert isinstance(work, Work)
    work.compute()
    staged = steps.send(None)
    assert isinstance(staged, VerbStep)
    assert staged.verb.__name__ == "stage_chunk"
    assert isinstance(steps.send("u_1"), TakeBytes)
    read = steps.send(b"")
    assert isinstance(read, ReadStep)
    assert read.ask == BlobRef(hashlib.sha256(b"x" * MIB).hexdigest())
    steps.close()
