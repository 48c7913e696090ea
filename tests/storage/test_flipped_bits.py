"""Tests for bit flips in the pages that store a blob."""

from __future__ import annotations

import hashlib
import random
from contextlib import closing
from pathlib import Path

import pytest

import tessera
from tessera.testing import World
from tests.support.long_runs import LONG
from tests.support.raw_sql import open_sqlite

PAGE = 4_096
FLIPS = 150 if LONG else 45


@pytest.mark.costly
def test_corrupt_blobs_are_never_returned(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """After any bit flip, a read returns the correct bytes or fails with a logged `unavailable`."""
    path = tmp_path / "s.db"
    world = World()
    chance = random.Random(20261130)
    data = hashlib.shake_256(b"whole").digest(1_200_000)
    with tessera.open(str(path), runtime=world.runtime()) as store:
        name = store.put_blob(data)
    with closing(open_sqlite(path)) as file:
        of_chunks = "from dbstat where name in ('chunks', 'sqlite_autoindex_chunks_1')"
        pages = [row[0] for row in file.execute(f"select pageno {of_chunks}")]
        trees = [row[0] for row in file.execute(f"select pageno {of_chunks} and pagetype != 'overflow'")]
    whole = path.read_bytes()
    refused = 0
    assert len(pages) > 290
    for number in range(FLIPS):
        page = chance.choice(trees if number % 3 == 0 else pages)
        byte = chance.randrange(4 if number % 5 == 0 else PAGE)  # the first four point to the next page
        corrupted = bytearray(whole)
        corrupted[(page - 1) * PAGE + byte] ^= 1 << chance.randrange(8)
        path.write_bytes(corrupted)
        caplog.clear()
        with tessera.open(str(path), runtime=world.runtime()) as store:
            try:
                assert store.get_blob(name) == data
                assert store.get_blob(name, 5, 9) == data[5:9]
            except tessera.TesseraError as raised:
                code = raised.code
                refused = refused + 1
                assert (code, bool(caplog.records)) == ("unavailable", True)
    assert FLIPS // 2 < refused < FLIPS
