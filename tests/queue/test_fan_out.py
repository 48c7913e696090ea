"""The `fan_out` and `child_results` operations."""

from __future__ import annotations

from tests.support.harness import StoreHarness
from tests.support.refusals import refused

CHILD: dict[str, object] = {"brief": {}}


def test_results_are_listed_in_pages_in_order_of_creation(harness: StoreHarness) -> None:
    """`fan_out` takes more children than `split`, and `child_results` lists them with their outputs."""
    harness.leased(task_id="p")
    children = harness.store.fan_out("p", 1, [{**CHILD, "priority": 1}, *[CHILD] * 100])
    harness.ok(harness.claim(), {"n": 1})

    first = harness.store.child_results("p", limit=100)
    last = harness.store.child_results("p", first.cursor)

    assert [child.task_id for child in (*first.children, *last.children)] == children
    assert (first.more, last.more) == (True, False)
    assert [(child.state, child.output) for child in first.children[:2]] == [
        ("done", {"n": 1}),
        ("ready", None),
    ]


def test_a_rejected_fan_out_creates_nothing(harness: StoreHarness) -> None:
    """`fan_out` needs valid children, a live lease, and the key that holds the lease."""
    harness.leased(task_id="p")
    store = harness.store
    outsider = harness.key(queues=["elsewhere"])
    other_worker = harness.key()

    for children in ([], [CHILD] * 10_001, [{**CHILD, "task_id": "p"}]):
        refused(harness, "invalid_request", store.fan_out, "p", 1, children)
    refused(harness, "not_found", store.fan_out, "none", 1, [CHILD])
    refused(harness, "not_found", store.fan_out, "p", 1, [CHILD, {**CHILD, "queue": "none"}])
    refused(harness, "stale_lease", store.fan_out, "p", 2, [CHILD])
    refused(harness, "forbidden", outsider.fan_out, "p", 1, [CHILD])
    refused(harness, "scope_denied", other_worker.fan_out, "p", 1, [CHILD])


def test_results_need_access_to_the_queues_of_parent_and_children(harness: StoreHarness) -> None:
    """`child_results` needs a valid page size, an existing parent, and a key for every queue involved."""
    harness.queue("other")
    harness.leased(task_id="p")
    harness.store.fan_out("p", 1, [{**CHILD, "queue": "other"}])

    for limit in (0, 1_001):
        refused(harness, "invalid_request", harness.store.child_results, "p", limit=limit)
    refused(harness, "not_found", harness.store.child_results, "none")
    for queue in ("q", "other"):
        refused(harness, "forbidden", harness.key(queues=[queue]).child_results, "p")
    assert len(harness.key(queues=["q", "other"]).child_results("p").children) == 1
