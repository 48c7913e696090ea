"""Power cuts during uploads: acknowledged objects survive in full, and partial uploads are not readable."""

from __future__ import annotations

import hashlib
import io
import random
import threading
from pathlib import Path
from typing import Any

import apsw
import pytest

import tessera
from tests.support.long_runs import LONG
from tests.support.raw_sql import open_sqlite
from tests.system.crash.files import assert_files_consistent
from tests.system.powercut.disk import DiskTrace

CUTS = 60 if LONG else 16


def check(path: str, acknowledged: list[Any]) -> None:
    """Assert that blobs, objects and totals are consistent and that acknowledged objects are readable."""
    connection = open_sqlite(path)
    assert connection.execute("pragma integrity_check").get == "ok"
    assert_files_consistent(connection)
    connection.close()
    with tessera.open(path) as store:
        for meta in acknowledged:
            assert store.object_meta(meta.bucket, meta.key, meta.version) == meta
            data = store.get_object(meta.bucket, meta.key, meta.version)
            assert hashlib.sha256(data).hexdigest() == meta.sha256


@pytest.mark.costly
def test_power_cut_during_upload(trace: DiskTrace, tmp_path: Path) -> None:
    """An acknowledged object version has all its bytes, wherever the power is cut.

    Chunk writes return before they are synced, but the object is acknowledged only after all of them are.
    """
    live = tmp_path / "live"
    live.mkdir()
    with tessera.open(str(live / "s.db")) as store:

        def work(name: str) -> None:
            for number in range(3):
                body = io.BytesIO(hashlib.shake_256(f"{name} {number}".encode()).digest(1_200_000))
                trace.acknowledge(store.put_object("kits", name, body, number or None))

        workers = [threading.Thread(target=work, args=(name,)) for name in ("a", "b")]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
    apsw.set_default_vfs("unix")
    rng = random.Random(7)
    first = [entry.kind for entry in trace.entries].index("ack") + 1
    syncs = [position for at in trace.syncs() if at >= first for position in (at, at + 1)]
    positions = set(rng.sample(syncs, min(len(syncs), CUTS // 2)))
    positions |= {rng.randrange(first, len(trace.entries)) for _ in range(CUTS // 2)}
    checked = 0
    for number, cut in enumerate(sorted(positions)):
        cut_directory = tmp_path / f"cut-{number}"
        cut_directory.mkdir()
        trace.write_files_at_cut(cut, cut_directory, rng)
        if acknowledged := trace.acknowledged(cut):
            check(str(cut_directory / "s.db"), acknowledged)
            checked += 1
        for file in cut_directory.iterdir():
            file.unlink()
    assert checked > len(positions) // 4, "too few cuts followed an acknowledgement"
