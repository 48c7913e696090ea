"""Feeds, buckets, objects and blobs in an export: conflicts, scopes, damage and memory."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera import Tessera
from tessera.core.errors import Forbidden, NotFound
from tessera.core.limits import CHUNK_BYTES_MAX
from tessera.maintenance import export_file
from tessera.maintenance.entries import BUILT_IN_BUCKETS
from tessera.testing import World, serving, temporary_store
from tests.support import raw_sql
from tests.support.work import peak_bytes


@pytest.fixture
def source(world: World) -> Iterator[Tessera]:
    with temporary_store(world) as store:
        store.define_bucket("docs", "Manuals")
        store.put_blob(b"alone")
        add(store, 1, 2)
        yield store


@pytest.fixture(params=[1, 500], ids=["one entry per batch", "one batch"])
def target(
    request: pytest.FixtureRequest, store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Tessera]:
    monkeypatch.setattr(export_file, "IMPORTED_TOGETHER_MAX", request.param)
    yield store
    assert store.verify().findings == []


def add(store: Tessera, *versions: int, text: str = "version") -> None:
    """Add versions of an object, and one feed item for each."""
    for version in versions:
        store.publish_feed("news", f"{text} {version}")
        store.put_object("docs", "a", f"{text} {version}".encode(), expected_version=version - 1 or None)


def trim(store: Tessera) -> None:
    for what, name in (("items", "news"), ("objects", "docs")):
        store.set_retention(what, name, 0)
    store.remove_expired()


def types(lines: Any) -> set[str]:
    return {line["type"] for line in lines} - {"tessera", "end"}


def test_built_in_buckets_match_the_schema(store: Tessera) -> None:
    assert {bucket.name: bucket.description for bucket in store.buckets()} == BUILT_IN_BUCKETS


def test_what_each_choice_exports(source: Tessera) -> None:
    source.define_queue("q")
    source.enqueue(queue="q", kind="k", brief={"file": source.put_blob(b"used")})
    for arguments, extra, omitted in [
        ({}, {"item", "bucket", "blob", "object"}, {}),
        ({"blobs": False}, {"item", "bucket"}, {"objects": 1, "blobs": 2}),
        ({"queues": ["q"]}, set(), {"feeds": 1, "buckets": 1, "objects": 1, "blobs": 2}),
        ({"queues": ["q"], "blobs": True}, {"blob"}, {"feeds": 1, "buckets": 1, "objects": 1, "blobs": 1}),
    ]:
        lines = list(source.export(**arguments))
        del lines[-1]["not_exported"]["events"]
        assert types(lines) == {"queue", "task", *extra}
        assert (lines[-1]["left_out"], lines[-1]["not_exported"]) == ({}, omitted)


def test_omitted_records_and_label_budgets_are_listed(target: Tessera) -> None:
    target.define_queue("q")
    target.put_record("s", "k", 1)
    target.put_record("s", "k", 2, expected_version=1)
    target.define_budget("tenant", usd=1)
    for arguments, omitted in [
        ({}, {}),
        ({"records": False}, {"records": 1}),
        ({"queues": ["q"]}, {"records": 1, "label_budgets": 1}),
        ({"queues": ["q"], "records": True}, {"label_budgets": 1}),
    ]:
        *_, end = target.export(**arguments)
        del end["not_exported"]["events"]
        assert end["not_exported"] == omitted


def test_a_later_export_continues_feeds_and_objects(source: Tessera, target: Tessera) -> None:
    target.import_lines(source.export())
    add(source, 3, 4, text="longer version")
    imported = target.import_lines(source.export())
    assert (imported.imported, imported.passed_over) == (4, {})
    assert list(target.export())[1:-1] == list(source.export())[1:-1]


@pytest.mark.costly
@pytest.mark.parametrize("trimmed", ["neither", "source", "target"])
def test_nothing_is_added_to_another_feed_or_object(source: Tessera, target: Tessera, trimmed: str) -> None:
    """This holds even if retention has left the two stores with no version or cursor in common."""
    target.define_bucket("docs", "Other manuals")
    add(target, *range(1, 5 if trimmed == "target" else 3), text="other")
    add(source, 3)
    if trimmed != "neither":
        trim(source if trimmed == "source" else target)
    before = [line for line in target.export() if line["type"] in ("item", "bucket", "object")]
    for _ in range(2):
        passed_over = target.import_lines(source.export()).passed_over
        assert passed_over.keys() == {"feed news", "bucket docs", "object docs/a"}
    assert [line for line in target.export() if line["type"] in ("item", "bucket", "object")] == before


def test_retention_frees_the_bytes_of_imported_objects_but_not_blobs(source: Tessera, store: Tessera) -> None:
    add(source, 3, 4)
    kept = [source.put_blob(b"version 1"), store.put_blob(b"version 2")]
    assert store.import_lines(source.export()).passed_over == {}
    trim(store)
    assert [store.get_blob(version) for version in kept] == [b"version 1", b"version 2"]
    with pytest.raises(NotFound):
        store.get_blob(hashlib.sha256(b"version 3").hexdigest())


def test_a_key_without_the_store_scope(source: Tessera, store: Tessera) -> None:
    def limited(opened: Tessera) -> Tessera:
        return opened.as_key(opened.issue_key(scopes=["admin"]).key)

    with pytest.raises(Forbidden, match="`store` scope: use such a key, or export the queues by name"):
        next(limited(source).export())
    assert list(limited(store).export(records=False))[-1]["left_out"] == {}  # there is nothing to leave out
    lines = list(limited(source).export(records=False))
    assert (types(lines), lines[-1]["left_out"].keys()) == (set(), {"feeds", "buckets", "blobs", "objects"})
    imported = limited(store).import_lines(source.export())
    assert imported.passed_over == dict.fromkeys(
        ("feed news", "bucket docs", "all blobs", "object docs/a"),
        "this operation needs an API key with the `store` scope",
    )


def test_damaged_bytes_are_reported(store: Tessera, tmp_path: Path) -> None:
    path = str(tmp_path / "damaged.db")
    with tessera.open(path) as source:
        sha256 = source.put_object("kits", "bad", b"bad").sha256
        source.put_object("kits", "good", b"good")
        with closing(raw_sql.connect(path)) as connection:
            connection.execute("update chunks set bytes = x'00' where bytes = cast('bad' as blob)")
        lines = list(source.export())
    assert "damaged" in lines[-1]["left_out"][f"blob {sha256}"]
    assert store.import_lines(lines).passed_over.keys() == {f"blob {sha256}", "object kits/bad"}
    assert store.get_object("kits", "good") == b"good"


@pytest.mark.costly
def test_large_files_stream_through_a_service(store: Tessera, tmp_path: Path) -> None:
    """Memory depends on the size of one file, not on the number of files."""
    versions = 12
    size = 2 * CHUNK_BYTES_MAX
    for version in range(versions):
        store.put_object("kits", "big", bytes([version]) * size, expected_version=version or None)
    path = tmp_path / "served.db"
    with tessera.open(str(path)) as owner:
        key = owner.issue_key(scopes=["admin", "store"]).key
    with serving(path) as service, tessera.Client(service.url, key) as client:

        def copy() -> None:
            assert client.import_lines(store.export()).passed_over == {}

        peak = peak_bytes(copy)
        assert client.object_history("kits", "big") == store.object_history("kits", "big")
    assert peak < 10 * size
