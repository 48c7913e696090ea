"""ST05: feed cursors increase, and a reader that follows them misses nothing."""

from __future__ import annotations

from conformance.bench import Bench, code_of, together


def test_feed_is_read_in_order(bench: Bench) -> None:
    """Items are returned in cursor order across pages and after a restart."""
    feed, client = bench.name("f"), bench.client
    assert (client.poll_feed(feed).items, client.poll_feed(feed, 3).next) == ([], 3)
    published = [client.publish_feed(feed, {"n": n}) for n in range(7)]
    assert [item.cursor for item in published] == [1, 2, 3, 4, 5, 6, 7]
    bench.backend.restart()
    seen, after = [], 0
    while (page := bench.client.poll_feed(feed, after, limit=3)).items:
        seen += page.items
        after = page.next
    assert [(item.cursor, item.payload["n"]) for item in seen] == [(n + 1, n) for n in range(7)]
    assert [item.published_at for item in seen] == [item.published_at for item in published]
    (head,) = [item for item in bench.client.feeds() if item.feed == feed]
    assert (head.head, head.updated_at) == (7, published[-1].published_at)


def test_concurrent_publishers_and_readers(bench: Bench) -> None:
    """With 4 publishers and 4 readers, each reader sees every item once, in each publisher's order."""
    feed, client = bench.name("f"), bench.client

    def operation(number: int) -> list[tuple[int, list[int]]]:
        if number < 4:
            for n in range(20):
                client.publish_feed(feed, [number, n])
            return []
        seen, after = [], 0
        while len(seen) < 80:
            page = client.poll_feed(feed, after, limit=9)
            seen += [(item.cursor, item.payload) for item in page.items]
            after = page.next
        return seen

    views = [view for view in together(8, operation) if view]
    assert len(views) == 4
    for view in views:
        assert [cursor for cursor, _ in view] == list(range(1, 81))
        for number in range(4):
            assert [n for _, (who, n) in view if who == number] == list(range(20))


def test_validation_and_permissions(bench: Bench) -> None:
    """Invalid names, cursors, limits and payloads are rejected, and feeds require the `store` scope."""
    feed, client = bench.name("f"), bench.client
    for bad in ("", "Feed", "a b", "x" * 65):
        assert code_of(lambda bad=bad: client.publish_feed(bad, 1)) == "invalid_request"
    assert code_of(lambda: client.publish_feed(feed, "x" * (1 << 20))) == "invalid_request"
    assert code_of(lambda: client.poll_feed(feed, -1)) == "invalid_request"
    for limit in (0, 10_001):
        assert code_of(lambda limit=limit: client.poll_feed(feed, limit=limit)) == "invalid_request"
    unauthorized = bench.backend.keyed(effect_classes=["read"])
    assert code_of(lambda: unauthorized.publish_feed(feed, 1)) == "forbidden"
    assert code_of(lambda: unauthorized.poll_feed(feed)) == "forbidden"
    assert client.publish_feed(feed, "x" * ((1 << 20) - 2)).cursor == 1
