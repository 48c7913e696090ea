"""Tasks that wait for children, dependencies or input, and what ends each wait."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused

CHILD = {"brief": {}, "kind": "c"}


def ended(harness: StoreHarness, end: str, **fields: Any) -> str:
    """Create a task in the final state `end` and return its id."""
    harness.queue("ends", max_attempts=1)
    task_id = harness.enqueue("ends", **fields)
    if end == "cancelled":
        harness.store.cancel(task_id, "r")
    else:
        lease = harness.claim("ends")
        harness.ok(lease, f"out of {task_id}") if end == "done" else harness.fail(lease)
    assert harness.state(task_id) == end
    return task_id


def test_d01_parent_counts_each_child_once(harness: StoreHarness) -> None:
    """D01: each child that ends, in any state or queue, lowers the parent's pending count by exactly one.

    The parent becomes ready once, and its lease lists all the children.
    """
    harness.queue("other", max_attempts=1)
    harness.leased(task_id="p", kind="p")
    children = harness.store.split(
        "p", 1, [{**CHILD, "queue": "other", "kind": kind} for kind in ("a", "b", "c")]
    )
    assert harness.store.task("p").pending_children == 3
    harness.ok(harness.claim("other", kinds=["a"]), "of a")
    assert harness.store.task("p").pending_children == 2
    harness.claim("other", kinds=["b"])
    harness.world.pass_seconds(10)
    harness.store.reap()
    assert harness.store.task("p").pending_children == 1
    harness.store.cancel(children[2], "r")
    assert (harness.state("p"), harness.store.task("p").pending_children) == ("ready", 0)
    assert harness.story("p").count("parent_ready") == 1
    assert [(child.state, child.output) for child in harness.claim().children] == [
        ("done", "of a"),
        ("dead", None),
        ("cancelled", None),
    ]


def test_d04_a_waiting_parent_is_never_leased(harness: StoreHarness) -> None:
    """D04: a top-priority parent cannot be claimed until its last child has ended."""
    harness.leased(task_id="p", kind="p", priority=1_000)
    harness.store.split("p", 1, [{**CHILD, "priority": -n, "after": [n - 1] if n else []} for n in range(4)])
    for _ in range(4):
        claims = [harness.store.claim("q", f"w{number}") for number in range(8)]
        (lease,) = [lease for lease in claims if lease is not None]
        assert lease.kind == "c"
        assert harness.store.claim("q", "w", kinds=["p"]) is None
        harness.ok(lease)
    assert harness.claim().task_id == "p"


def test_d05_the_reaper_releases_dependents(harness: StoreHarness) -> None:
    """D05: when the reaper expires a task's last attempt, it releases the dependents in the same run."""
    harness.queue("q", max_attempts=1)
    first = harness.leased(kind="first").task_id
    second = harness.enqueue(depends_on=[first])
    harness.world.pass_seconds(10)
    assert harness.store.reap() == 1
    assert (harness.state(first), harness.state(second)) == ("dead", "ready")
    assert harness.story(second) == ["enqueued", "dependencies_met"]
    (dep,) = harness.claim().dependencies
    assert (dep.task_id, dep.state, dep.output, dep.result_id) == (
        first,
        "dead",
        None,
        None,
    )


def test_d09_a_dependency_must_exist(harness: StoreHarness) -> None:
    """D09: an unknown dependency is rejected rather than treated as finished.

    A duplicate counts once, and an empty list means no dependencies. A dependency in a queue that the API key
    cannot access is rejected without naming the queue.
    """
    harness.queue("hidden")
    harness.enqueue(task_id="a", delay_seconds=100)
    harness.enqueue("hidden", task_id="h")
    key = harness.key(queues=["q"])
    for depends_on in (["nope"], ["a", "nope"], ["nope", "a"]):
        refused(harness, "not_found", harness.enqueue, depends_on=depends_on)
        refused(harness, "not_found", key.enqueue, queue="q", kind="k", brief={}, depends_on=depends_on)
    for depends_on in (["h"], ["a", "h"], ["nope", "h"]):
        task = dict(queue="q", kind="k", brief={}, depends_on=depends_on)
        error = refused(harness, "forbidden", key.enqueue, task)
        assert "hidden" not in error.detail
    assert harness.store.task(harness.enqueue(depends_on=["a", "a"])).pending_deps == 1
    assert harness.store.task(harness.enqueue(depends_on=[])).state == "ready"


def test_d10_claims_health_and_lists_agree(harness: StoreHarness) -> None:
    """D10: claims, health and task lists agree that delayed, waiting and parked tasks are not claimable.

    A delayed task still counts as ready.
    """
    harness.enqueue(task_id="delayed", delay_seconds=50)
    harness.parked()
    harness.enqueue(task_id="dependent", depends_on=["delayed"])
    harness.world.pass_seconds(10)
    assert harness.counts().ready == 1
    assert harness.store.health().queues["q"].oldest_ready_age_seconds is None
    assert harness.store.claim("q", "w") is None
    harness.enqueue(task_id="now")
    harness.world.pass_seconds(5)
    assert harness.store.health().queues["q"].oldest_ready_age_seconds == 5
    ready = harness.store.tasks(state="ready").tasks
    assert [(task.task_id, task.not_before is None) for task in ready] == [("delayed", False), ("now", True)]
    assert harness.claim().task_id == "now"
    assert harness.store.health().queues["q"].oldest_ready_age_seconds is None
    harness.world.pass_seconds(38)
    assert harness.store.health().queues["q"].oldest_ready_age_seconds == 3
    assert harness.claim().task_id == "delayed"


@pytest.mark.parametrize("end", ["done", "dead", "cancelled"])
def test_d11_already_ended_dependency(harness: StoreHarness, end: str) -> None:
    """D11: a dependency that has already ended does not block, and its outcome is still on the lease."""
    first = ended(harness, end)
    unfinished = harness.enqueue(kind="open")
    free = harness.store.task(harness.enqueue(depends_on=[first]))
    mixed = harness.store.task(harness.enqueue(depends_on=[first, unfinished]))
    assert (free.state, free.pending_deps) == ("ready", 0)
    assert (mixed.state, mixed.pending_deps, mixed.depends_on) == ("waiting", 1, [first, unfinished])
    output = f"out of {first}" if end == "done" else None
    assert [(dep.state, dep.output) for dep in harness.claim(kinds=["k"]).dependencies] == [(end, output)]
    harness.ok(harness.claim(kinds=["open"]), "late")
    assert [(dep.state, dep.output) for dep in harness.claim().dependencies] == [
        (end, output),
        ("done", "late"),
    ]


def test_d12_all_children_cancelled(harness: StoreHarness) -> None:
    """D12: a parent whose children are cancelled one by one becomes ready after the last."""
    harness.leased(task_id="p", kind="p")
    children = harness.store.split("p", 1, [CHILD] * 3)
    for left, child in zip((2, 1, 0), children, strict=True):
        assert harness.state("p") == "waiting"
        harness.store.cancel(child, "r")
        assert harness.store.task("p").pending_children == left
    assert [child.state for child in harness.claim(kinds=["p"]).children] == ["cancelled"] * 3


def test_d13_resume_applies_only_to_named_park(harness: StoreHarness) -> None:
    """D13: a resume that names a park number is rejected for any other park, and its input is discarded."""
    task_id = harness.parked().task_id
    harness.store.resume(task_id, "first")
    harness.store.park(task_id, harness.claim().fencing_token, "again")
    refused(harness, "invalid_state", harness.store.resume, task_id, "stray", 1)
    refused(harness, "invalid_state", harness.store.resume, task_id, "stray", 3)
    harness.store.resume(task_id, "second", 2)
    for park in (1, 2, 3, None):
        refused(harness, "invalid_state", harness.store.resume, task_id, "stray", park)
    assert [(entry.park, entry.input) for entry in harness.claim().inputs] == [(1, "first"), (2, "second")]


def test_d15_parks_survive_restart(harness: StoreHarness) -> None:
    """D15: parked tasks, their timeouts and the order of their inputs survive a restart."""
    timed = harness.parked(resume_within=60).task_id
    first = harness.parked().task_id
    second = harness.parked(input_schema={"type": "string"}).task_id
    harness.reopened()
    assert {harness.store.task(id_).wait_reason for id_ in (timed, first, second)} == {"input"}
    assert harness.store.task(timed).resume_at == harness.after(60)
    harness.world.pass_seconds(60)
    harness.store.resume(first, {"n": 1})
    harness.reopened()
    refused(harness, "invalid_request", harness.store.resume, second, 5)
    harness.store.resume(second, "text")
    got = {
        lease.task_id: [entry.input for entry in lease.inputs]
        for lease in [harness.claim() for _ in range(3)]
    }
    assert got == {timed: [{"timed_out": True}], first: [{"n": 1}], second: ["text"]}
    harness.store.park(first, 2, "again")
    harness.reopened()
    harness.store.resume(first, {"n": 2})
    assert [entry.input for entry in harness.claim().inputs] == [{"n": 1}, {"n": 2}]


def test_d17_permissions_are_checked_per_request(harness: StoreHarness) -> None:
    """D17: an API key that is revoked or expires during a park or lease is rejected on its next request.

    A missing effect class is reported as `scope_denied`.
    """
    parked = harness.parked(effect_class="write-internal").task_id
    narrow = harness.key()
    resumer = harness.key(effect_classes=["write-internal"])
    refused(harness, "scope_denied", narrow.resume, parked, 1)
    harness.store.revoke_key(harness.key_id())
    refused(harness, "unauthorized", resumer.resume, parked, 1)
    short = harness.key(days=1)
    harness.world.pass_seconds(24 * 3_600 - 5)
    harness.enqueue(task_id="t")
    assert short.claim("q", "w", ["k"]) is not None
    harness.world.pass_seconds(5)
    refused(harness, "unauthorized", short.submit, "t", 1, None, "i")
    refused(harness, "unauthorized", short.heartbeat, "t", 1)
    assert harness.state("t") == "leased"


def test_d17_removed_effect_class(harness: StoreHarness) -> None:
    """D17: removing an effect class from a stored grant takes effect on the next operation."""
    parked = harness.parked(effect_class="write-internal").task_id
    key = harness.key(effect_classes=["read", "write-internal"])
    file = open_sqlite(harness.path)
    file.execute("update keys set grant_json = replace(grant_json, ',\"write-internal\"', '')")
    file.close()
    refused(harness, "scope_denied", key.resume, parked, 1)
    assert harness.store.keys()[0].effect_classes == ["read"]


def test_d22_waiting_task_has_no_lease(harness: StoreHarness) -> None:
    """D22: a waiting task's last fencing token is rejected, and only a parked task can be resumed."""
    harness.enqueue(task_id="first", delay_seconds=1_000)
    harness.enqueue(task_id="deps", depends_on=["first"])
    harness.leased(task_id="children")
    harness.store.split("children", 1, [CHILD])
    harness.claim()
    parked = harness.parked().task_id
    for task_id in ("deps", "children", parked):
        refused(harness, "stale_lease", harness.store.submit, task_id, 1, None, "i")
        refused(harness, "stale_lease", harness.store.split, task_id, 1, [CHILD])
        refused(harness, "stale_lease", harness.store.park, task_id, 1, "r")
        refused(harness, "stale_lease", harness.store.heartbeat, task_id, 1)
        refused(harness, "stale_lease", harness.store.release, task_id, 1)
        if task_id != parked:
            refused(harness, "invalid_state", harness.store.resume, task_id, 1)
    assert harness.store.resume(parked, 1).state == "ready"
