"""Defining and listing buckets, and their totals."""

from __future__ import annotations

import random
from contextlib import closing

import pytest

from tessera.core.errors import TesseraError
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused, unchanged

AT_THE_START = ["cases", "kits", "nouns", "provisions", "traces", "verbs"]


def totals(harness: StoreHarness) -> dict[str, tuple[int, int]]:
    """Return each bucket's stored totals, after checking them against its objects."""
    kept = {bucket.name: (bucket.objects, bucket.bytes) for bucket in harness.store.buckets()}
    with closing(open_sqlite(harness.path)) as file:
        counted = file.execute(
            "select b.name, count(o.key), coalesce(sum(o.size), 0) from buckets b "
            "left join object_heads h using (bucket) "
            "left join objects o using (bucket, key, version) group by 1"
        )
        assert kept == {name: (objects, size) for name, objects, size in counted}
    return kept


def test_new_store_has_six_buckets(harness: StoreHarness) -> None:
    """A new store has six empty built-in buckets with the store's creation time."""
    found = harness.store.buckets()

    assert [bucket.name for bucket in found] == AT_THE_START
    assert {(bucket.objects, bucket.bytes) for bucket in found} == {(0, 0)}
    assert len({bucket.created_at for bucket in found}) == 1
    assert found[0].created_at <= harness.now()
    assert all(bucket.description for bucket in found)


def test_a_new_bucket(harness: StoreHarness) -> None:
    """Creating a bucket stores its description and records one event without the description."""
    keyed = harness.key(scopes=["store"])
    key_id = harness.key_id()
    harness.world.pass_seconds(5)
    made = keyed.define_bucket("drafts", "secret words")

    assert (made.name, made.description, made.objects, made.bytes) == ("drafts", "secret words", 0, 0)
    assert made.created_at == harness.now()
    assert made in harness.store.buckets()
    line = harness.log()[-1]
    assert (line.type, line.key_id, line.data) == ("bucket_defined", key_id, {"bucket": "drafts"})
    assert harness.store.define_bucket("plain").description is None


def test_redefining_changes_only_the_description(harness: StoreHarness) -> None:
    """Redefining a bucket changes only its description. If nothing changes, nothing is written."""
    harness.store.define_bucket("drafts", "one")
    harness.store.put_object("drafts", "k", b"xyz")
    harness.world.pass_seconds(5)
    before = next(bucket for bucket in harness.store.buckets() if bucket.name == "drafts")
    for same in (None, "one"):
        assert unchanged(harness, harness.store.define_bucket, "drafts", same) == before

    after = harness.store.define_bucket("drafts", "two")
    assert (after.description, after.objects, after.bytes) == ("two", 1, 3)
    assert after.created_at == before.created_at
    assert harness.store.define_bucket("nouns", "").description == ""


@pytest.mark.parametrize("bad", ["", "Drafts", "a b", "a/b", "a\n", "x" * 65, "é", "..", 1, None])
def test_invalid_bucket_names_are_rejected(harness: StoreHarness, bad: object) -> None:
    """Bucket names must be valid names."""
    refused(harness, "invalid_request", harness.store.define_bucket, bad)
    assert harness.store.define_bucket("x" * 64).name == "x" * 64


def test_descriptions_have_a_limit(harness: StoreHarness) -> None:
    """A description has at most 8 KiB, counted in bytes."""
    for text in ("x" * 8_193, "é" * 4_097):
        refused(harness, "invalid_request", harness.store.define_bucket, "drafts", text)
    assert harness.store.define_bucket("drafts", "é" * 4_096).description == "é" * 4_096


def test_buckets_need_the_store_scope(harness: StoreHarness) -> None:
    """A key without the store scope neither sees nor defines buckets."""
    stranger = harness.key(scopes=["admin"])
    refused(harness, "forbidden", stranger.buckets)
    refused(harness, "forbidden", stranger.define_bucket, "drafts")
    assert [bucket.name for bucket in harness.key(scopes=["store"]).buckets()] == AT_THE_START


@pytest.mark.costly
def test_totals_equal_a_recount(harness: StoreHarness) -> None:
    """However many versions, conflicts and buckets, totals are those of the latest versions."""
    chance = random.Random(7)
    heads: dict[tuple[str, str], tuple[int, int]] = {}
    for _ in range(150):
        where = chance.choice(("nouns", "kits")), chance.choice("abcd")
        size = chance.randrange(50)
        stale = chance.random() < 0.3
        version = heads.get(where, (None, 0))[0]
        expected = (version or 0) + 7 if stale else version
        if stale:
            with pytest.raises(TesseraError, match="the object"):
                harness.store.put_object(*where, bytes(size), expected)
        else:
            meta = harness.store.put_object(*where, bytes(size), expected)
            heads[where] = meta.version, size
        for name in ("nouns", "kits"):
            sizes = [kept for (bucket, _), (_, kept) in heads.items() if bucket == name]
            assert totals(harness)[name] == (len(sizes), sum(sizes))
