"""Storing, reading and listing versioned objects."""

from __future__ import annotations

import hashlib
import io
from typing import Any

import pytest
from msgspec.structs import replace

from tessera.data.files.models import ObjectMeta
from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused

MIB = 1 << 20


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def keys_of(harness: StoreHarness, prefix: str = "", **page: Any) -> list[str]:
    """The keys of a page of `nouns`."""
    return [meta.key for meta in harness.store.list_objects("nouns", prefix, **page).objects]


def test_a_new_object(harness: StoreHarness) -> None:
    """An object's first version is 1. Its content and type are returned, and its event has no content."""
    keyed = harness.key(scopes=["store"])
    key_id = harness.key_id()
    meta = keyed.put_object("nouns", "plan.md", b"# Plan", content_type="text/markdown")

    name = sha256(b"# Plan")
    assert meta == ObjectMeta("nouns", "plan.md", 1, name, 6, "text/markdown", created_at=harness.now())
    assert harness.store.get_object("nouns", "plan.md") == b"# Plan"
    assert harness.store.object_meta("nouns", "plan.md") == meta
    content = harness.store.object_content("nouns", "plan.md", start=2)
    assert (content.bucket, content.key, content.version, content.created_at) == (
        "nouns",
        "plan.md",
        1,
        harness.now(),
    )
    assert (content.first, content.length, content.size, content.partial) == (2, 4, 6, True)
    assert (content.content_type, content.sha256) == ("text/markdown", name)
    assert harness.store.get_blob(name) == b"# Plan"
    stored, line = harness.log()[-2:]
    assert (stored.type, line.type, line.key_id) == ("blob_stored", "object_stored", key_id)
    assert line.data == {"bucket": "nouns", "key": "plan.md", "version": 1, "sha256": name}


def test_every_version_stays_readable(harness: StoreHarness) -> None:
    """Versions follow each other without a gap; each keeps its bytes, type and time for ever."""
    metas = []
    bodies = []
    for n in range(5):
        bodies.append(b"v%d" % n * n)
        metas.append(harness.store.put_object("kits", "k", bodies[n], n or None, content_type=f"text/x-{n}"))
        harness.world.pass_seconds(1)
    harness.reopened()

    assert [meta.version for meta in metas] == [1, 2, 3, 4, 5]
    assert harness.store.object_history("kits", "k").versions == metas
    for meta, body in zip(metas, bodies, strict=True):
        assert harness.store.get_object("kits", "k", meta.version) == body
        assert harness.store.object_meta("kits", "k", meta.version) == meta
    assert harness.store.get_object("kits", "k") == bodies[-1]
    assert harness.store.list_objects("kits").objects == [metas[-1]]


def test_history_pages(harness: StoreHarness) -> None:
    """A history is read in pages, oldest first, and ends with null."""
    for n in range(5):
        harness.store.put_object("kits", "k", b"%d" % n, n or None)

    first = harness.store.object_history("kits", "k", limit=2)
    assert ([meta.version for meta in first.versions], first.next) == ([1, 2], 2)
    rest = harness.store.object_history("kits", "k", limit=3, after=2)
    assert ([meta.version for meta in rest.versions], rest.next) == ([3, 4, 5], None)
    assert harness.store.object_history("kits", "k", after=5).versions == []


def test_wrong_expected_version_conflicts(harness: StoreHarness) -> None:
    """A wrong expected version is a conflict that reports the current one, and nothing is staged."""
    put = harness.store.put_object
    rejection = refused(harness, "version_conflict", put, "nouns", "k", bytes(3 * MIB), 1)
    assert rejection.extra == {"current_version": None}
    put("nouns", "k", b"1")
    put("nouns", "k", b"2", 1)
    for expected in (None, 1, 3, 2**53 - 1):
        for data in (b"3", b"2", bytes(3 * MIB)):
            rejection = refused(harness, "version_conflict", put, "nouns", "k", data, expected)
            assert rejection.extra == {"current_version": 2}
        refused(
            harness, "version_conflict", harness.store.put_object, "nouns", "k", io.BytesIO(b"x"), expected
        )

    assert put("nouns", "k", b"3", 2).version == 3


def test_write_during_an_upload_conflicts(harness: StoreHarness) -> None:
    """A version written during an upload wins, and the next reap removes the staged chunks."""

    class Overtaken(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            if self.tell() == 0:
                harness.store.put_object("nouns", "k", b"quicker")
            return super().read(size)

    with pytest.raises(Exception, match="is at version 1") as caught:
        harness.store.put_object("nouns", "k", Overtaken(bytes(2 * MIB)))
    assert caught.value.extra == {"current_version": 1}
    harness.store.reap()
    tables = dump(harness.path)
    assert (len(tables["chunks"]), len(tables["uploads"]), len(tables["objects"])) == (1, 0, 1)


def test_versions_share_their_blobs(harness: StoreHarness) -> None:
    """The same bytes under other keys and in later versions are stored once."""
    data = bytes(2 * MIB)
    harness.store.put_object("nouns", "a", data)
    harness.store.put_object("nouns", "a", data, 1)
    harness.store.put_object("kits", "b", io.BytesIO(data))
    harness.store.reap()

    tables = dump(harness.path)
    assert (len(tables["blobs"]), len(tables["chunks"]), len(tables["objects"])) == (1, 2, 3)
    assert [line.type for line in harness.log()].count("blob_stored") == 1


@pytest.mark.costly
def test_object_size_limit(harness: StoreHarness) -> None:
    """16 MiB are an object, one byte more is rejected and leaves no version."""
    assert harness.store.put_object("nouns", "k", bytes(16 * MIB)).size == 16 * MIB
    refused(harness, "invalid_request", harness.store.put_object, "nouns", "k", bytes(16 * MIB + 1), 1)
    with pytest.raises(Exception, match="larger than"):
        harness.store.put_object("nouns", "k", io.BytesIO(bytes(16 * MIB + 1)), 1)
    assert harness.store.object_meta("nouns", "k").version == 1


def test_damaged_version_is_never_returned(harness: StoreHarness) -> None:
    """A damaged version is rejected whole and in slices; its meta and its other versions stay readable."""
    harness.store.put_object("nouns", "k", b"first")
    meta = harness.store.put_object("nouns", "k", b"second", 1)
    harness.store._transport._engine._writer.connection.execute(
        "update chunks set bytes = cast('SECOND' as blob) where bytes = cast('second' as blob)"
    )

    with pytest.raises(Exception, match="damaged") as caught:
        harness.store.get_object("nouns", "k")
    assert caught.value.code == "unavailable"
    with pytest.raises(Exception, match="damaged"):
        harness.store.get_object("nouns", "k", 2, start=-1)
    assert harness.store.get_object("nouns", "k", 1) == b"first"
    assert harness.store.object_meta("nouns", "k") == meta


KEYS = ["a", "A", "a_b", "a.b", "a:b", "axb", "A_b", "a-b", "b", "0", "aa", "z" * 256]


@pytest.mark.parametrize(
    "prefix", ["", "a", "A", "a_", "a_b", "a.", "z" * 256, "%", "_", "a%", "á", "\x7f", "c"]
)
def test_a_prefix_is_literal(harness: StoreHarness, prefix: str) -> None:
    """Prefixes are literal and case-sensitive, and keys are listed in byte order across pages."""
    for key in KEYS:
        harness.store.put_object("nouns", key, key.encode())
    harness.store.put_object("kits", "elsewhere", b"")

    expected = sorted(key for key in KEYS if key.startswith(prefix))
    assert keys_of(harness, prefix) == expected
    found: list[str] = []
    page = harness.store.list_objects("nouns", prefix, limit=2)
    found += [meta.key for meta in page.objects]
    while page.next:
        page = harness.store.list_objects("nouns", prefix, limit=2, after=page.next)
        found += [meta.key for meta in page.objects]
    assert found == expected


def test_invalid_object_requests_are_rejected(harness: StoreHarness) -> None:
    """Invalid keys, versions, types, prefixes and limits are rejected with the field's name."""
    store = harness.store
    for key in ("", ".", "..", "a/b", "a b", "a\n", "é", "%61", "-a", "x" * 257, 1, None):
        error = refused(harness, "invalid_request", store.put_object, "nouns", key, b"")
        assert "key" in error.detail
        refused(harness, "invalid_request", store.get_object, "nouns", key)
        refused(harness, "invalid_request", store.object_meta, "nouns", key)
        refused(harness, "invalid_request", store.object_history, "nouns", key)
    for version in (0, -1, 1.5, "1", True, 2**53):
        refused(harness, "invalid_request", store.put_object, "nouns", "k", b"", version)
        refused(harness, "invalid_request", store.get_object, "nouns", "k", version)
    for kind in ("", "text", "/", "text/", "text/a\n", "text/a\r\nX: y", "a b/c", "té/xt", "x" * 300, None):
        refused(harness, "invalid_request", store.put_object, "nouns", "k", b"", content_type=kind)
    for limit in (0, -1, 1_001, "5"):
        refused(harness, "invalid_request", store.list_objects, "nouns", limit=limit)
        refused(harness, "invalid_request", store.object_history, "nouns", "k", limit=limit)
    refused(harness, "invalid_request", store.list_objects, "nouns", "x" * 257)
    for bucket in ("", "Nouns", "no uns", "nouns/x", "nouns\n"):
        refused(harness, "invalid_request", store.put_object, bucket, "k", b"")
        refused(harness, "invalid_request", store.list_objects, bucket)

    assert store.put_object("nouns", "x" * 256, b"", content_type='text/plain; charset="utf-8"').version == 1


def test_unknown_items_are_not_found(harness: StoreHarness) -> None:
    """Every operation reports unknown buckets, keys and versions as not found."""
    store = harness.store
    store.put_object("nouns", "k", b"")
    refused(harness, "not_found", store.put_object, "absent", "k", bytes(2 * MIB))
    refused(harness, "not_found", store.list_objects, "absent")
    for where in (("absent", "k"), ("nouns", "absent"), ("kits", "k")):
        refused(harness, "not_found", store.get_object, *where)
        refused(harness, "not_found", store.object_meta, *where)
        refused(harness, "not_found", store.object_history, *where)
    refused(harness, "not_found", store.get_object, "nouns", "k", 2)
    refused(harness, "not_found", store.object_meta, "nouns", "k", 2)
    refused(harness, "range_not_satisfiable", store.get_object, "nouns", "k", start=0, stop=1)


def test_objects_need_the_store_scope(harness: StoreHarness) -> None:
    """A key without the store scope sees and changes no object, whatever else it may do."""
    stranger = harness.key(scopes=["admin"], effect_classes=["read", "write-repo"])
    harness.store.put_object("nouns", "k", b"x")
    refused(harness, "forbidden", stranger.put_object, "nouns", "k", b"y", 1)
    refused(harness, "forbidden", stranger.put_object, "absent", "k", b"y")
    refused(harness, "forbidden", stranger.get_object, "nouns", "k")
    refused(harness, "forbidden", stranger.object_meta, "nouns", "k")
    refused(harness, "forbidden", stranger.list_objects, "nouns")
    refused(harness, "forbidden", stranger.object_history, "nouns", "k")

    keyed = harness.key(scopes=["store"])
    assert keyed.put_object("nouns", "k", b"y", 1) == replace(
        harness.store.object_meta("nouns", "k"), version=2, sha256=sha256(b"y")
    )
    assert keyed.get_object("nouns", "k", 1) == b"x"
