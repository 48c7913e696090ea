"""T08: a parent of many children (spec.md §5, fan_out and child_results)."""

from __future__ import annotations

from typing import Any

import pytest

from conformance.audit import audit
from conformance.bench import Bench
from tessera.models import Lease

FAILED_CHILDREN = {"cause": "failed_children"}


def listed(bench: Bench, parent: str, limit: int = 1_000) -> list[tuple[Any, ...]]:
    """Return the original id, id, state, output and error of each child, from all pages."""
    found: list[tuple[Any, ...]] = []
    cursor, more = 0, True
    while more:
        page = bench.client.child_results(parent, cursor, limit)
        assert len(page.children) <= limit
        found += [(c.original_id, c.task_id, c.state, c.output, c.error) for c in page.children]
        cursor, more = page.cursor, page.more
    return found


def fan_out(bench: Bench, lease: Lease, kinds: str) -> list[str]:
    """Create one child for each letter in `kinds`, and return their ids."""
    children = [{"brief": {}, "kind": kind} for kind in kinds]
    return bench.client.fan_out(lease.task_id, lease.fencing_token, children)


def kill(bench: Bench, queue: str, kind: str, output: Any = None) -> None:
    """Fail the next task of a kind without a retry."""
    lease = bench.claim(queue, kinds=[kind])
    key = bench.name("k")
    receipt = bench.client.submit(lease.task_id, lease.fencing_token, output, key, False, "no", retry=False)
    assert receipt.state == "dead"


def test_a_parent_waits_for_more_than_100_children(bench: Bench) -> None:
    """The parent resumes with every output, in order. A rejected or stale request creates nothing."""
    queue = bench.queue()
    parent, lease = bench.enqueue(queue), bench.claim(queue)
    with bench.refused("invalid_request", parent):
        fan_out(bench, lease, "")
    ids = fan_out(bench, lease, "c" * 101)
    with bench.refused("stale_lease", parent):
        fan_out(bench, lease, "c")
    while leases := bench.client.claim_batch(queue, "worker", 100, ["c"]):
        bench.client.submit_batch(
            {"task_id": c.task_id, "fencing_token": 1, "output": c.task_id, "idempotency_key": c.task_id}
            for c in leases
        )

    assert [child.output for child in bench.claim(queue).children] == ids
    assert listed(bench, parent, 40) == [(each, each, "done", each, None) for each in ids]


def test_pages_are_limited_by_size(bench: Bench) -> None:
    """A page holds 4 MiB of outputs, and the pages together hold all of them."""
    queue, output = bench.queue(), "x" * 900_000
    parent = bench.enqueue(queue)
    for _ in fan_out(bench, bench.claim(queue), "ccccc"):
        bench.ok(bench.claim(queue), output)

    first = bench.client.child_results(parent)
    second = bench.client.child_results(parent, first.cursor)

    assert (len(first.children), first.more, second.more) == (4, True, False)
    assert [child.output == output for child in first.children + second.children] == [True] * 5


def test_children_keep_their_place_through_requeues(bench: Bench) -> None:
    """Each child is listed once, as its latest successor, also for the parent's successor."""
    queue = bench.queue()
    parent = bench.enqueue(queue)
    a, b, c = fan_out(bench, bench.claim(queue), "abc")
    kill(bench, queue, "a")
    bench.client.cancel(b, "not needed")
    assert listed(bench, parent) == [
        (a, a, "dead", None, "no"),
        (b, b, "cancelled", None, "not needed"),
        (c, c, "ready", None, None),
    ]
    second_a = bench.client.requeue(a)
    bench.ok(bench.claim(queue, kinds=["a"]), 1)
    kill(bench, queue, "c")
    kill(bench, queue, "work")
    successor = bench.client.requeue(parent)

    assert (
        listed(bench, successor, 1)
        == listed(bench, parent)
        == [
            (a, second_a, "done", 1, None),
            (b, b, "cancelled", None, "not needed"),
            (c, c, "dead", None, "no"),
        ]
    )
    audit(bench)


@pytest.mark.parametrize("way", ["parent", "downstream", "all"])
def test_a_parent_that_died_of_its_children_is_requeued_with_them(bench: Bench, way: str) -> None:
    """Its dead children and grandchildren run again, and a finished child is kept."""
    queue = bench.queue()
    parent = bench.enqueue(queue)
    a, b, _ = fan_out(bench, bench.claim(queue), "abc")
    [grandchild] = fan_out(bench, bench.claim(queue, kinds=["a"]), "g")
    bench.ok(bench.claim(queue, kinds=["c"]), "first")
    kill(bench, queue, "g")
    kill(bench, queue, "a", FAILED_CHILDREN)
    kill(bench, queue, "b")
    kill(bench, queue, "work", FAILED_CHILDREN)

    named = {"parent": [parent], "downstream": [grandchild], "all": [parent, a, b, grandchild]}[way]
    response = bench.client.requeue_tasks(named, downstream=way == "downstream")

    assert (set(response.requeued), response.passed_over) == ({parent, a, b, grandchild}, {})
    assert not response.warnings
    for kind in "bga":
        bench.idle(queue, kinds=["work"])
        bench.ok(bench.claim(queue, kinds=[kind]), kind)
    assert [child.output for child in bench.claim(queue).children] == ["a", "b", "first"]
    audit(bench)


def test_a_handled_child_is_not_requeued_with_its_parent(bench: Bench) -> None:
    """The parent's failure lists it in `handled`."""
    queue = bench.queue()
    parent = bench.enqueue(queue)
    a, b = fan_out(bench, bench.claim(queue), "ab")
    kill(bench, queue, "a")
    kill(bench, queue, "b")
    kill(bench, queue, "work", {**FAILED_CHILDREN, "handled": [a]})

    assert set(bench.client.requeue_tasks([parent]).requeued) == {parent, b}
    audit(bench)


def test_children_in_other_queues_need_access_or_the_lease(bench: Bench) -> None:
    """A key for the parent's queue alone reads the children only while it holds the parent's lease."""
    queue, other = bench.queue(), bench.queue()
    parent = bench.enqueue(queue)
    bench.client.fan_out(parent, bench.claim(queue).fencing_token, [{"brief": {}, "queue": other}])
    bench.ok(bench.claim(other), 7)
    key = bench.backend.keyed(queues=[queue], effect_classes=["read"])

    with bench.refused("forbidden"):
        key.child_results(parent)
    assert key.claim(queue, "worker")
    assert [child.output for child in key.child_results(parent).children] == [7]
