"""Erased bytes leave a SQLite store's files, or the response says that they have not."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

import tessera
from tessera import Tessera
from tessera.access.grants import OWNER
from tessera.core.errors import Unavailable
from tessera.core.limits import CHUNK_BYTES_MAX
from tessera.erasure import purging, stored_data
from tessera.models import EraseRecords
from tessera.storage.operations_async import run_steps_async
from tessera.storage.sqlite import purge
from tessera.storage.sqlite.guest_engine import GuestEngine
from tessera.testing import serving
from tests.support import raw_sql
from tests.support.harness import StoreHarness


def has_marker(path: Path) -> bool:
    """Search a store's files. The index stores words without a shared prefix, so this looks for the end."""
    return any(b"alrus" in file.read_bytes() for file in path.parent.glob(f"{path.name}*"))


def test_earlier_copies_go_too(harness: StoreHarness, store: Tessera) -> None:
    """That covers split pages, the index, discarded uploads, and deletions without `secure_delete`."""
    for batch in range(5):
        store.put_records(
            {"store": "s", "key": f"{word}:{number}:{batch}", "value": f"{word} " * number}
            for number in range(50)
            for word in ("walrus", "otter")
        )
    store.put_object("kits", "large", b"walrus " * (CHUNK_BYTES_MAX // 4))
    store.erase_objects("kits", "large", purge=False)
    with closing(raw_sql.open_sqlite(harness.path)) as release:
        release.execute(
            "insert into uploads values ('u', 1, 6, 0); insert into chunks values ('u', 0, ?)", (b"walrus",)
        )
        release.execute(
            "insert into meta values ('x', ?); delete from meta where name = 'x'", ("walrus" * 9_000,)
        )

    with harness.beside() as other:
        assert other.search_nouns("walrus")
        assert store.erase_records("s", prefix="walrus:").purged
        other.put_record("s", "later", 1)
        assert not has_marker(harness.path)
        assert other.search_nouns("otter")
    assert store.verify().findings == []


def test_a_long_read_is_reported(
    harness: StoreHarness, store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(purge, "TRUNCATE_ATTEMPTS", 1)
    store.put_record("s", "k", "walrus")
    with closing(raw_sql.open_sqlite(harness.path)) as reader:
        reader.execute("begin; select * from records").fetchall()
        erased = store.erase_records("s", "k")
        with pytest.raises(Unavailable, match="long read"):
            store.purge()

    assert (erased.erased, erased.purged, has_marker(harness.path)) == (1, False, True)
    assert "long read" in erased.warning
    again = store.erase_records("s", "k")
    assert (again.erased, again.purged, has_marker(harness.path)) == (0, True, False)


def test_a_large_store_is_rewritten_only_on_request(
    harness: StoreHarness, store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(purging, "PURGE_BYTES_MAX", 1)
    store.put_record("s", "k", "walrus")

    assert "tessera purge" in store.erase_records("s", "k").warning
    assert store.purge().purged
    assert not has_marker(harness.path)


@pytest.mark.costly
def test_through_the_service(tmp_path: Path) -> None:
    async def erase(url: str, key: str) -> None:
        async with tessera.AsyncClient(url, key) as client:
            await client.put_record("s", "walrus", "walrus")
            assert (await client.erase_records("s", "walrus")).purged

    path = tmp_path / "served.db"
    with tessera.open(path) as store:
        key = store.issue_key(scopes=["admin", "store"]).key
    with serving(path) as service:
        asyncio.run(erase(service.url, key))
        assert not has_marker(path)


def test_on_the_engine_for_asgi(harness: StoreHarness, store: Tessera) -> None:
    async def erase() -> None:
        with closing(
            GuestEngine(str(harness.path), harness.world.runtime(), asyncio.get_running_loop())
        ) as engine:
            await run_steps_async(stored_data.erase_records(EraseRecords("s", key="k")), engine, OWNER)
            assert not has_marker(harness.path)

    store.put_record("s", "k", "walrus")
    asyncio.run(erase())
