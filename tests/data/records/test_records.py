"""Writing, reading and listing versioned records."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from tessera import Tessera
from tessera.data.records.models import RecordVersion
from tests.support.harness import StoreHarness
from tests.support.refusals import refused

MIB = 1 << 20


def keys_of(harness: StoreHarness, prefix: str = "", **page: Any) -> list[str]:
    """The keys of a page of the store `s`."""
    return [record.key for record in harness.store.list_records("s", prefix, **page).records]


def test_a_new_record(harness: StoreHarness) -> None:
    """A record's first version is 1, and its event does not contain the value."""
    keyed = harness.key(scopes=["store"])
    key_id = harness.key_id()
    version = keyed.put_record("facts", "capital", {"of": "France", "is": "secret-Paris"})

    value = {"is": "secret-Paris", "of": "France"}
    assert version == RecordVersion("facts", "capital", 1, value, harness.now())
    assert keyed.get_record("facts", "capital") == version
    line = harness.log()[-1]
    assert (line.type, line.key_id) == ("records_written", key_id)
    assert line.data == {"records": [{"store": "facts", "key": "capital", "version": 1}]}
    assert "Paris" not in str(harness.log())


@pytest.mark.parametrize("value", [None, True, 0, -1.5, "", "é\n", [], {}, [1, [2, {"a": None}]]])
def test_any_json_is_a_value(harness: StoreHarness, value: Any) -> None:
    """Every kind of JSON value comes back as it went in."""
    assert harness.store.put_record("s", "k", value).value == value
    assert harness.store.get_record("s", "k").value == value


def test_every_version_stays_readable(harness: StoreHarness) -> None:
    """Versions follow each other without a gap; each keeps its value and time for ever."""
    versions = []
    for n in range(5):
        versions.append(harness.store.put_record("s", "k", {"n": n}, n or None))
        harness.world.pass_seconds(1)
    harness.reopened()

    assert [version.version for version in versions] == [1, 2, 3, 4, 5]
    assert harness.store.record_history("s", "k").versions == versions
    for version in versions:
        assert harness.store.get_record("s", "k", version.version) == version
    assert harness.store.list_records("s").records == [versions[-1]]


def test_history_pages(harness: StoreHarness) -> None:
    """A history is read in pages, oldest first, and ends with null."""
    for n in range(5):
        harness.store.put_record("s", "k", n, n or None)

    first = harness.store.record_history("s", "k", limit=2)
    assert ([version.version for version in first.versions], first.next) == ([1, 2], 2)
    rest = harness.store.record_history("s", "k", limit=3, after=2)
    assert ([version.version for version in rest.versions], rest.next) == ([3, 4, 5], None)
    assert harness.store.record_history("s", "k", after=5).versions == []


@pytest.mark.costly
def test_pages_of_large_values_are_bounded(harness: StoreHarness) -> None:
    """A page holds about 4 MiB of values and at least one; following it misses none."""
    big = "x" * (MIB - 2)
    for n in range(9):
        harness.store.put_record("s", f"k{n}", big)
        harness.store.put_record("t", "k", big, n or None)

    page = harness.store.list_records("s")
    keys = []
    pages = 1
    while True:
        keys += [record.key for record in page.records]
        if page.next is None:
            break
        page = harness.store.list_records("s", after=page.next)
        pages = pages + 1
    assert (keys, pages) == ([f"k{n}" for n in range(9)], 3)
    history = harness.store.record_history("t", "k")
    assert ([version.version for version in history.versions], history.next) == ([1, 2, 3, 4], 4)


def test_wrong_expected_version_conflicts(harness: StoreHarness) -> None:
    """A wrong expected version is a conflict that reports the current one."""
    put = harness.store.put_record
    rejection = refused(harness, "version_conflict", harness.store.put_record, "s", "k", 1, 1)
    assert rejection.extra == {"current_version": None}
    put("s", "k", 1)
    put("s", "k", 2, 1)
    for expected in (None, 1, 3, 2**53 - 1):
        rejection = refused(harness, "version_conflict", harness.store.put_record, "s", "k", 3, expected)
        assert rejection.extra == {"current_version": 2}
    assert put("s", "k", 3, 2).version == 3


def test_value_size_limit(harness: StoreHarness) -> None:
    """A value of 1 MiB is kept, one byte more is rejected."""
    assert harness.store.put_record("s", "k", "x" * (MIB - 2)).version == 1
    refused(harness, "invalid_request", harness.store.put_record, "s", "k", "x" * (MIB - 1), 1)


KEYS = ["a", "A", "a_b", "a.b", "a:b", "axb", "A_b", "a-b", "b", "0", "aa", "z" * 256]


@pytest.mark.parametrize(
    "prefix", ["", "a", "A", "a_", "a_b", "a.", "z" * 256, "%", "_", "a%", "á", "\x7f", "c"]
)
def test_a_prefix_is_literal(harness: StoreHarness, prefix: str) -> None:
    """Prefixes are literal and case-sensitive, and keys are listed in byte order across pages."""
    for key in KEYS:
        harness.store.put_record("s", key, key)
    harness.store.put_record("elsewhere", "a", 1)

    expected = sorted(key for key in KEYS if key.startswith(prefix))
    assert keys_of(harness, prefix) == expected
    page = harness.store.list_records("s", prefix, 2)
    found = []
    found += [record.key for record in page.records]
    while page.next:
        page = harness.store.list_records("s", prefix, 2, after=page.next)
        found += [record.key for record in page.records]
    assert found == expected


def test_stores_are_listed(harness: StoreHarness) -> None:
    """A record store is listed once it has a record, and names are sorted."""
    assert harness.store.stores() == []
    for name in ("z", "a.b", "a", "a-b"):
        for key in ("k", "l"):
            harness.store.put_record(name, key, 1)
    assert harness.store.stores() == ["a", "a-b", "a.b", "z"]


class Wire:
    """A wrapper that exposes each raw operation of a store as a method."""

    def __init__(self, store: Tessera) -> None:
        self.store = store

    def __getattr__(self, verb: str) -> Callable[..., Any]:
        return partial(self.store._call, verb)


def test_name_lists_are_paginated(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Stores, feeds and buckets are listed a page at a time, in byte order; the library puts the pages
    together.
    """
    names = sorted(f"name{number}" for number in range(7))
    at_the_start = [bucket.name for bucket in harness.store.buckets()]
    for name in reversed(names):
        harness.store.put_record(name, "k", 1)
        harness.store.publish_feed(name, 1)
        harness.store.define_bucket(name)
    wire = Wire(harness.store)
    refused(harness, "invalid_request", wire.stores, limit=0)
    refused(harness, "invalid_request", wire.feeds, limit=1_001)
    refused(harness, "invalid_request", wire.buckets, after="x" * 257)
    whole = {"stores": names, "feeds": names, "buckets": sorted([*at_the_start, *names])}
    for verb, expected in whole.items():
        found: list[str] = []
        after = None
        for first in range(0, len(expected), 3):
            page = getattr(wire, verb)(limit=3, after=after)
            found += [
                getattr(item, "feed", None) or getattr(item, "name", item) for item in getattr(page, verb)
            ]
            assert found == expected[: first + 3]
            assert page.next == (found[-1] if len(found) < len(expected) else None)
            after = page.next

    monkeypatch.setattr("tessera.core.limits.PAGE_MAX", 3)
    assert harness.store.stores() == names
    assert [feed.feed for feed in harness.store.feeds()] == names
    assert [bucket.name for bucket in harness.store.buckets()] == whole["buckets"]
    assert harness.store.list_records("absent").records == []


def test_reserved_stores_are_read_only(harness: StoreHarness) -> None:
    """Reserved record stores are readable but not writable, except the one for reflexes."""
    dead = harness.dead()
    assert harness.store.list_records("negative.knowledge").records[0].key == dead
    for name in ("negative.knowledge", "tessera.x", "tessera."):
        refused(harness, "forbidden", harness.store.put_record, name, "k", 1)
        refused(harness, "forbidden", harness.store.put_record, name, dead, 1, 1)
    for name in ("tessera.reflexes", "tessera", "negative", "tesserae.x"):
        assert harness.store.put_record(name, "k", {"trigger": "x", "step": "y"}).version == 1


def test_invalid_record_requests_are_rejected(harness: StoreHarness) -> None:
    """Invalid stores, keys, versions, prefixes and limits are rejected with the field's name."""
    store = harness.store
    for key in ("", ".", "..", "a/b", "a b", "a\n", "é", "%61", "-a", "x" * 257, 1, None):
        assert "key" in refused(harness, "invalid_request", store.put_record, "s", key, 1).detail
        refused(harness, "invalid_request", store.get_record, "s", key)
        refused(harness, "invalid_request", store.record_history, "s", key)
    for version in (0, -1, 1.5, "1", True, 2**53):
        refused(harness, "invalid_request", store.put_record, "s", "k", 1, version)
        refused(harness, "invalid_request", store.get_record, "s", "k", version)
    for limit in (0, -1, 1_001, "5"):
        refused(harness, "invalid_request", store.list_records, "s", limit=limit)
        refused(harness, "invalid_request", store.record_history, "s", "k", limit=limit)
    refused(harness, "invalid_request", store.list_records, "s", "x" * 257)
    for name in ("", "Facts", "a b", "a/x", "a\n", "x" * 65):
        refused(harness, "invalid_request", store.put_record, name, "k", 1)
        refused(harness, "invalid_request", store.list_records, name)
    for value in (float("nan"), 2**53, "\ud800"):
        assert "value" in refused(harness, "invalid_request", store.put_record, "s", "k", value).detail
    assert store.put_record("x" * 64, "x" * 256, 1).version == 1


def test_unknown_items_are_not_found(harness: StoreHarness) -> None:
    """Unknown stores, keys and versions are not found."""
    harness.store.put_record("s", "k", 1)
    for where in (("absent", "k"), ("s", "absent")):
        refused(harness, "not_found", harness.store.get_record, *where)
        refused(harness, "not_found", harness.store.record_history, *where)
    refused(harness, "not_found", harness.store.get_record, "s", "k", 2)


def test_records_need_the_store_scope(harness: StoreHarness) -> None:
    """A key without the store scope sees and changes no record, whatever else it may do."""
    stranger = harness.key(scopes=["admin"], effect_classes=["read", "write-repo"])
    harness.store.put_record("s", "k", 1)
    refused(harness, "forbidden", stranger.put_record, "s", "k", 2, 1)
    refused(harness, "forbidden", stranger.get_record, "s", "k")
    refused(harness, "forbidden", stranger.record_history, "s", "k")
    refused(harness, "forbidden", stranger.list_records, "s")
    refused(harness, "forbidden", stranger.stores)
