"""Running a task again, and the cost of a workflow."""

from __future__ import annotations

from tests.support.harness import StoreHarness
from tests.support.refusals import refused


def test_rejections(harness: StoreHarness) -> None:
    store = harness.store
    outsider = harness.key(queues=["other"], scopes=["admin"])
    harness.leased(task_id="t")
    store.record_steps("t", 1, [{"key": "a", "name": "a"}])
    refused(harness, "scope_denied", harness.key().rerun, "t")
    refused(harness, "forbidden", outsider.rerun, "t")
    refused(harness, "invalid_request", store.rerun, "t", "")
    refused(harness, "not_found", store.rerun, "none")
    refused(harness, "not_found", store.rerun, "t", "b")
    refused(harness, "invalid_state", store.rerun, "t", "a")
    for taken in ("t", harness.enqueue(brief={"other": 1})):
        refused(harness, "idempotency_conflict", store.rerun, "t", new_task_id=taken)
    refused(harness, "forbidden", outsider.workflow_cost, "t")
    refused(harness, "not_found", store.workflow_cost, "none")
    refused(harness, "invalid_request", store.workflow_cost, "")


def test_a_rerun_keeps_its_blobs_when_the_original_is_removed(harness: StoreHarness) -> None:
    store = harness.store
    lease = harness.leased(task_id="t")
    data = b"1" * 2_000_000
    blob = store.put_step_blob("t", 1, data)
    steps = [{"key": key, "name": key, "blobs": [blob]} for key in ("first", "format", "last")]
    store.record_steps("t", 1, steps)
    harness.ok(lease)
    harness.ok(harness.leased())  # the newest result is never removed
    from_first = store.rerun("t", "first")
    from_last = store.rerun("t", "last")
    store.set_retention("tasks", "q", 0)
    store.remove_expired()
    harness.world.pass_seconds(86_400)
    store.reap()

    assert store.removed_task("t")
    assert [len(store.steps(each).steps) for each in (from_first, from_last)] == [1, 3]
    assert store.step_blob(from_last, blob) == data
    assert store.verify().findings == []


def test_a_cost_covers_only_the_queues_of_the_key(harness: StoreHarness) -> None:
    store = harness.store
    harness.leased(task_id="t")
    store.record_steps("t", 1, [{"key": "a", "name": "a", "cost_usd": 1}])
    (child,) = store.split("t", 1, [{"brief": {}, "queue": harness.queue("other")}])
    harness.claim("other")
    store.record_steps(child, 1, [{"key": "a", "name": "a", "model": "secret", "input_tokens": 5}])

    costs = [key.workflow_cost("t") for key in (store, harness.key(queues=["q"]))]

    assert [(cost.usd, cost.tokens, cost.unpriced_models) for cost in costs] == [
        (1, 5, ["secret"]),
        (1, 0, []),
    ]
