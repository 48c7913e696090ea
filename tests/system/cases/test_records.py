"""Faults in records, keys, lists and feeds that users of comparable systems have reported."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest

from tessera.core.errors import VersionConflict
from tests.support.harness import StoreHarness
from tests.support.refusals import refused
from tests.system.cases.races import attempt, rounds, run_concurrently

# Keys that a router, a shell or a file system might interpret.
PATHS = (
    "..", ".", "%2e%2e", "a%2Fb", "a/../b", "a/b", "/", "//", "a/", "%00", "\x00", "a\x00", "a%0Ab", "a\n",
    "\na", "%252e", "k%3Ak", "%61", "a\\b", "a?version=1", "a#b", "a b", "~", "-a",
)  # fmt: skip
COMPOSED = "caf\u00e9"
DECOMPOSED = "cafe\u0301"


def test_b09_prefix_is_literal(harness: StoreHarness) -> None:
    """B09: list prefixes are literal and case-sensitive, and keys are in byte order at any page size."""
    keys = ["a_b", "axb", "A_b", "a.b", "a:b"]
    for key in keys:
        harness.store.put_record("s", key, key)
        harness.store.put_object("nouns", key, key.encode())
    refused(harness, "invalid_request", harness.store.put_record, "s", "a%b", 1)
    refused(harness, "invalid_request", harness.store.put_object, "nouns", "a%b", b"1")

    expected = {
        "a_": ["a_b"],
        "A": ["A_b"],
        "": ["A_b", "a.b", "a:b", "a_b", "axb"],
        "a_b": ["a_b"],
        "%": [],
        "_": [],
        "a": ["a.b", "a:b", "a_b", "axb"],
        "a__": [],
        "a%": [],
    }
    for prefix, found in expected.items():
        assert [record.key for record in harness.store.list_records("s", prefix).records] == found
        assert [meta.key for meta in harness.store.list_objects("nouns", prefix).objects] == found
        for limit in range(1, 6):
            page = harness.store.list_records("s", prefix, limit)
            assert [record.key for record in page.records] == found[:limit]
            assert page.next == (found[limit - 1] if limit < len(found) else None)


def test_b09_search_query_has_no_wildcards(harness: StoreHarness) -> None:
    """B09: search does not treat `_`, `%` or `*` as wildcards, and a query without words finds nothing."""
    for key in ("a_b", "axb", "A_c", "a.d"):
        harness.store.put_record("s", key, {})
        harness.store.put_object("nouns", key, b"")
    for query in ("%", "_", "*", "%%", "_ %"):
        assert harness.store.search_nouns(query) == []
    for query in ("a_b", "a%b", "a*b"):
        assert {noun.ref for noun in harness.store.search_nouns(query)} == {"s/a_b", "nouns/a_b"}


def test_b10_one_writer_per_version(harness: StoreHarness) -> None:
    """B10: of 16 concurrent writers of a record's first or second version, one succeeds.

    The others get a conflict with the current version, and the history has no gaps.
    """
    for number in rounds(6, 200):
        key = f"k{number}"
        for expected in (None, 1):
            actions = [
                lambda n=n, key=key, expected=expected: (
                    harness.store.put_record("s", key, n, expected).version
                )
                for n in range(16)
            ]
            after = 1 if expected is None else 2
            assert sorted(map(str, run_concurrently(actions))) == [str(after), *["version_conflict"] * 15]
            with pytest.raises(VersionConflict) as lost:
                harness.store.put_record("s", key, 0, expected)
            assert lost.value.extra == {"current_version": after}
        assert [record.version for record in harness.store.record_history("s", key).versions] == [1, 2]


@pytest.mark.parametrize("version", ["0", "-1", "1.0", "1.5", '"1"', "true", "[]", "1e999", "9" * 400, "NaN"])
def test_b10_invalid_expected_version(harness: StoreHarness, version: str) -> None:
    """B10: an expected version must be a positive integer, and other values are rejected rather than
    coerced.
    """
    harness.store.put_record("s", "k", "first")
    request = f'{{"store":"s","key":"k","value":2,"expected_version":{version}}}'
    refused(harness, "invalid_request", harness.raw, "put_record", request.encode())


@pytest.mark.costly
def test_b11_versions_never_decrease(harness: StoreHarness) -> None:
    """B11: during writes, readers always find the record, its version never decreases, and history is
    stable.
    """
    harness.store.put_record("s", "k", {"n": 1})
    last = 150
    finished = threading.Event()

    def read(_: int) -> list[int]:
        seen = []
        while not finished.is_set():
            head = harness.store.get_record("s", "k")
            assert head.value == {"n": head.version}
            assert harness.store.get_record("s", "k", 1).value == {"n": 1}
            assert harness.store.list_records("s").records[0].version >= head.version
            seen.append(head.version)
        return seen

    with ThreadPoolExecutor(4) as pool:
        readers = [pool.submit(read, n) for n in range(4)]
        try:
            for version in range(1, last):
                harness.store.put_record("s", "k", {"n": version + 1}, version)
        finally:
            finished.set()
        for reader in readers:
            assert all(before <= after for before, after in pairwise(reader.result()))
    assert [record.value for record in harness.store.record_history("s", "k", limit=last).versions] == [
        {"n": n + 1} for n in range(last)
    ]


def test_b12_batch_is_atomic(harness: StoreHarness) -> None:
    """B12: a batch that is empty, too large or has one bad write changes nothing.

    A key written twice gets two versions in order, and a conflict identifies the write that failed.
    """
    first = dict(store="s", key="k", value=1)
    second = dict(store="s", key="k", value=2, expected_version=1)
    assert [record.version for record in harness.store.put_records([first, second])] == [1, 2]
    fresh = [dict(store="s", key=f"new-{n}", value=n) for n in range(3)]
    for bad, code in (
        (first, "version_conflict"),
        (fresh[0], "version_conflict"),
        ({**first, "key": "a/b"}, "invalid_request"),
        ({**first, "store": "negative.knowledge"}, "forbidden"),
    ):
        before = harness.log()
        with_bad = [fresh[0], fresh[1], bad, fresh[2]]
        assert attempt(lambda batch=with_bad: harness.store.put_records(batch)) == code
        assert harness.log() == before
    error = refused(harness, "version_conflict", harness.store.put_records, [fresh[0], fresh[1], first])
    assert (error.detail[:9], error.extra) == ("writes[2]", {"current_version": 2})
    refused(harness, "invalid_request", harness.store.put_records, [])
    many = [dict(store="s", key=f"many-{n}", value=n) for n in range(10_000)]
    refused(harness, "invalid_request", harness.store.put_records, many)
    assert [record.key for record in harness.store.list_records("s").records] == ["k"]


def test_b12_batches_in_opposite_order(harness: StoreHarness) -> None:
    """B12: two batches that write the same keys in opposite order do not deadlock, and one wins every key."""
    for number in rounds(15, 300):
        keys = [f"{number}-{n}" for n in range(5)]

        def write(name: str, order: list[str]) -> str:
            harness.store.put_records([dict(store="s", key=key, value=name) for key in order])
            return name

        responses = run_concurrently(
            [lambda k=keys: write("forth", k), lambda k=keys: write("back", list(reversed(k)))]
        )
        (won,) = set(responses) - {"version_conflict"}
        assert responses.count("version_conflict") == 1
        assert {record.value for record in harness.store.list_records("s", f"{number}-").records} == {won}


@pytest.mark.parametrize("key", PATHS, ids=ascii)
def test_b16_path_like_keys_are_rejected(harness: StoreHarness, key: str) -> None:
    """B16: a key that looks like a path or an escaped key is rejected, is never decoded and creates no
    file.
    """
    for known in ("a", "k:k", "b"):
        harness.store.put_record("s", known, known)
        harness.store.put_object("nouns", known, known.encode())
    files_before = {path.name for path in harness.path.parent.iterdir()}
    refused(harness, "invalid_request", harness.store.put_record, "s", key, 1)
    refused(harness, "invalid_request", harness.store.get_record, "s", key)
    refused(harness, "invalid_request", harness.store.record_history, "s", key)
    refused(harness, "invalid_request", harness.store.put_object, "nouns", key, b"1")
    refused(harness, "invalid_request", harness.store.get_object, "nouns", key)
    refused(harness, "invalid_request", harness.store.put_record, key, "k", 1)
    refused(harness, "invalid_request", harness.store.publish_feed, key, 1)
    assert harness.store.get_record("s", "k:k").value == "k:k"
    assert {path.name for path in harness.path.parent.iterdir()} == files_before


def test_b17_names_are_ascii(harness: StoreHarness) -> None:
    """B17: an accented name is rejected in composed and decomposed form, so no two names can look alike."""
    for name in (COMPOSED, DECOMPOSED):
        refused(harness, "invalid_request", harness.store.put_record, name, "k", 1)
        refused(harness, "invalid_request", harness.store.put_record, "s", name, 1)
        refused(harness, "invalid_request", harness.store.publish_feed, name, 1)
        refused(harness, "invalid_request", harness.store.define_bucket, name)
        refused(harness, "invalid_request", harness.store.define_queue, name)
        refused(harness, "invalid_request", harness.store.enqueue, queue="q", kind=name, brief={})
        refused(
            harness, "invalid_request", harness.store.enqueue, queue="q", kind="k", brief={}, task_id=name
        )


def test_b17_text_is_not_normalized(harness: StoreHarness) -> None:
    """B17: values, JSON keys, feed payloads and worker names keep their Unicode form byte for byte."""
    both = {COMPOSED: DECOMPOSED, DECOMPOSED: COMPOSED}
    assert harness.store.put_record("s", "k", both).value == both
    harness.store.publish_feed("f", both)
    for _ in range(2):
        harness.enqueue()
    workers = [harness.claim(worker=name).worker for name in both]
    harness.reopened()

    assert harness.store.get_record("s", "k").value == both
    assert harness.store.poll_feed("f").items[0].payload == both
    assert workers == [COMPOSED, DECOMPOSED]
    assert [event.worker for event in harness.log() if event.type == "claimed"] == workers


@pytest.mark.costly
def test_b19_paging_through_event_burst(harness: StoreHarness) -> None:
    """B19: a burst of 25,000 events is read in three pages without gaps or duplicates.

    A page size that is above the maximum or below 1 is rejected.
    """
    start = harness.seq()
    spec = dict(queue="q", kind="k", brief={})
    for _ in range(25):
        harness.store.enqueue_batch([spec] * 1_000)
    seqs = []
    after = start
    pages = 0
    while events := harness.store.events(after, 10_000):
        seqs += [event.seq for event in events]
        after = seqs[-1]
        pages = pages + 1
    assert (seqs, pages) == (list(range(start + 1, start + 25_001)), 3)
    assert [event.seq for event in harness.store.events(start, 1)] == [start + 1]
    for limit in (10_001, 0, -1):
        refused(harness, "invalid_request", harness.store.events, 0, limit)
        refused(harness, "invalid_request", harness.store.poll_feed, "f", limit=limit)


def test_b19_following_a_feed(harness: StoreHarness) -> None:
    """B19: a reader that follows `next` gets every item once while others publish.

    An empty page leaves the cursor unchanged.
    """
    publishers = 8
    each = 60
    seen: list[int] = []
    after = 0

    def publish(name: int) -> None:
        for n in range(each):
            harness.store.publish_feed("f", {"by": name, "n": n})

    with ThreadPoolExecutor(publishers) as pool:
        work = [pool.submit(publish, name) for name in range(publishers)]
        while len(seen) < publishers * each:
            page = harness.store.poll_feed("f", after, limit=7)
            assert page.next == (page.items[-1].cursor if page.items else after)
            seen += [item.cursor for item in page.items]
            after = page.next
        for future in work:
            future.result()
    assert seen == list(range(1, publishers * each + 1))
    assert (harness.store.poll_feed("f", after).items, harness.store.poll_feed("f", after).next) == (
        [],
        after,
    )


def test_b19_paging_with_mostly_hidden_tasks(harness: StoreHarness) -> None:
    """B19: an API key that can see few of many tasks gets all of them, in full pages until the last."""
    harness.queue("hidden")
    shown = []
    for n in range(300):
        queue = "q" if n % 29 == 0 else "hidden"
        task_id = harness.enqueue(queue)
        shown += [task_id] if queue == "q" else []
    keyed = harness.key(queues=["q"])
    page = keyed.tasks(limit=3)
    found = []
    while page.next:
        assert len(page.tasks) == 3
        found += [task.task_id for task in page.tasks]
        page = keyed.tasks(limit=3, after=page.next)
    assert found + [task.task_id for task in page.tasks] == shown
