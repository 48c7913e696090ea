"""Publishing, polling and listing feeds."""

from __future__ import annotations

import threading
from dataclasses import replace
from typing import Any

import pytest

import tessera
from tessera.core.errors import Unauthorized
from tessera.core.limits import SECOND_US
from tessera.data.records.models import FeedHead, FeedItem, FeedPage, Published
from tests.support.harness import StoreHarness
from tests.support.refusals import refused

MIB = 1 << 20


def test_a_new_feed(harness: StoreHarness) -> None:
    """The first item makes the feed and has the cursor 1; the log names feed and cursor, not the payload."""
    keyed = harness.key(scopes=["store"])
    key_id = harness.key_id()
    published = keyed.publish_feed("findings", {"what": "secret-thing"})

    assert published == Published("findings", 1, harness.now())
    item = FeedItem(1, {"what": "secret-thing"}, harness.now())
    assert keyed.poll_feed("findings") == FeedPage("findings", [item], next=1)
    assert keyed.feeds() == [FeedHead("findings", 1, harness.now())]
    line = harness.log()[-1]
    assert (line.type, line.key_id, line.data) == (
        "feed_published",
        key_id,
        {"feed": "findings", "cursor": 1},
    )
    assert "thing" not in str(harness.log())


@pytest.mark.parametrize("payload", [None, False, 0, "", [], {}, {"a": [1, None]}])
def test_any_json_is_a_payload(harness: StoreHarness, payload: Any) -> None:
    """Every kind of JSON value comes back as it went in."""
    harness.store.publish_feed("f", payload)
    assert harness.store.poll_feed("f").items[0].payload == payload


def test_cursor_follows_a_feed_without_gaps(harness: StoreHarness) -> None:
    """Cursors rise by one per feed, whatever other feeds do; pages follow each other without a gap; at the
    end `next` stays where it is.
    """
    for n in range(10):
        harness.store.publish_feed("a", n)
        harness.store.publish_feed("b", -n)
        harness.world.pass_seconds(1)
    harness.reopened()
    seen = []
    after = 0
    while (page := harness.store.poll_feed("a", after, limit=3)).items:
        seen += [(item.cursor, item.payload) for item in page.items]
        after = page.next
    assert seen == [(n + 1, n) for n in range(10)]
    assert (page.next, harness.store.poll_feed("a", 99).next) == (10, 99)
    assert [(feed.feed, feed.head) for feed in harness.store.feeds()] == [("a", 10), ("b", 10)]


def test_unpublished_feed_is_empty(harness: StoreHarness) -> None:
    """A feed is empty until its first publish."""
    assert harness.store.poll_feed("f", 7) == FeedPage("f", [], next=7)
    assert harness.store.feeds() == []


def test_pages_of_large_items_are_bounded(harness: StoreHarness) -> None:
    """A page holds about 4 MiB of items and at least one; following it misses none."""
    for n in range(9):
        harness.store.publish_feed("f", f"{n}" * (MIB - 2))
    sizes = []
    after = 0
    while (page := harness.store.poll_feed("f", after, limit=10_000)).items:
        sizes.append(len(page.items))
        after = page.next
    assert (sizes, after) == ([4, 4, 1], 9)


def test_reader_misses_nothing_during_concurrent_publishes(harness: StoreHarness) -> None:
    """A reader that follows its cursor misses nothing while 8 threads publish."""
    number = 30
    seen = []

    def publish(worker: int) -> None:
        for n in range(number):
            harness.store.publish_feed("f", [worker, n])

    crew = [threading.Thread(target=publish, args=(worker,)) for worker in range(8)]
    for thread in crew:
        thread.start()
    after = 0
    while len(seen) < 8 * number:
        page = harness.store.poll_feed("f", after, limit=7)
        seen += page.items
        after = page.next
    for thread in crew:
        thread.join()
    assert [item.cursor for item in seen] == list(range(1, 8 * number + 1))
    for worker in range(8):
        assert [n for who, n in (item.payload for item in seen) if who == worker] == list(range(number))


def test_invalid_feed_requests_are_rejected(harness: StoreHarness) -> None:
    """Invalid names, cursors, limits, waits and payloads are rejected."""
    store = harness.store
    for name in ("", "Feed", "a b", "a/b", "a\n", "é", "x" * 65, None, 1):
        refused(harness, "invalid_request", store.publish_feed, name, 1)
        refused(harness, "invalid_request", store.poll_feed, name)
    for after in (-1, 1.5, "1", True, 2**53):
        refused(harness, "invalid_request", store.poll_feed, "f", after)
    for limit in (0, -1, 10_001, "5"):
        refused(harness, "invalid_request", store.poll_feed, "f", limit=limit)
    for wait in (-1, 30.1, "5", None):
        refused(harness, "invalid_request", store.poll_feed, "f", wait_seconds=wait)
    for payload in (float("nan"), 2**53, "\ud800", "x" * (MIB - 1)):
        assert "payload" in refused(harness, "invalid_request", store.publish_feed, "f", payload).detail
    assert store.publish_feed("x" * 64, "x" * (MIB - 2)).cursor == 1


def test_feeds_need_the_store_scope(harness: StoreHarness) -> None:
    """A key without the store scope neither reads nor publishes."""
    stranger = harness.key(scopes=["admin"])
    harness.store.publish_feed("f", 1)
    refused(harness, "forbidden", stranger.publish_feed, "f", 2)
    refused(harness, "forbidden", stranger.poll_feed, "f")
    refused(harness, "forbidden", stranger.feeds)


def test_waiting_for_an_item(harness: StoreHarness) -> None:
    """A long poll returns when an item arrives or the wait ends, and rechecks its key at that moment."""
    assert harness.store.poll_feed("f", wait_seconds=5).items == []
    assert harness.world.elapsed_us == 5 * SECOND_US
    harness.store.publish_feed("f", 1)
    assert harness.store.poll_feed("f", wait_seconds=5).items[0].payload == 1
    assert harness.world.elapsed_us == 5 * SECOND_US

    keyed = harness.key(scopes=["store"])
    key_id = harness.key_id()
    sleep = harness.store._transport._runtime.sleep

    def revokes(seconds: float) -> None:
        sleep(seconds)
        harness.store.revoke_key(key_id)

    keyed._transport._runtime = replace(keyed._transport._runtime, sleep=revokes)
    with pytest.raises(Unauthorized):
        keyed.poll_feed("f", 1, wait_seconds=5)


def test_publish_by_another_process_ends_the_wait(harness: StoreHarness) -> None:
    """What is published through another handle on the file ends the wait."""
    beside = harness.beside()
    published = threading.Timer(0.3, lambda: beside.publish_feed("f", "there"))
    published.start()
    with tessera.open(str(harness.path)) as waiting:
        assert waiting.poll_feed("f", wait_seconds=30).items[0].payload == "there"
    published.join()
    beside.close()
