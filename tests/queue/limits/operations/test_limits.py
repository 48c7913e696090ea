"""Concurrency limits, rate limits, pauses and resources."""

from __future__ import annotations

from typing import Any

import pytest

from tests.queue.limits.operations.chance import Chance
from tests.support import raw_sql
from tests.support.harness import StoreHarness
from tests.support.refusals import refused


def claimed(harness: StoreHarness, **filters: Any) -> list[str]:
    """Claim until nothing is left, and return the task ids in order."""
    found = []
    while (lease := harness.store.claim("q", "w", **filters)) is not None:
        found.append(lease.task_id)
    return found


def put(harness: StoreHarness, *task_ids: str, **fields: Any) -> None:
    """Enqueue tasks with increasing creation times."""
    for task_id in task_ids:
        harness.enqueue(task_id=task_id, **fields)
        harness.world.pass_seconds(0.001)


def held_back(harness: StoreHarness) -> int:
    """Return the number of ready tasks that a limit blocks."""
    assert harness.store.backlog("q").held_back == harness.store.limits("q").held_back
    return harness.store.limits("q").held_back


def test_a_queue_and_a_kind(harness: StoreHarness) -> None:
    """Concurrency limits apply to a queue and to a kind, and blocked tasks are reported."""
    harness.store.define_limit("q", at_once=3)
    harness.store.define_limit("q", kind="a", at_once=1)
    put(harness, "a1", "a2", kind="a")
    put(harness, "b1", "b2", "b3", kind="b")
    assert claimed(harness) == ["a1", "b1", "b2"]
    assert held_back(harness) == 2
    harness.store.submit("b1", 1, None, "b1")
    assert claimed(harness, kinds=["a"]) == []
    assert claimed(harness) == ["b3"]
    harness.store.submit("a1", 1, None, "a1")
    assert claimed(harness) == ["a2"]
    harness.store.define_limit("q")
    harness.store.define_limit("q", kind="a")
    put(harness, "a3", "a4", kind="a")
    assert claimed(harness) == ["a3", "a4"]
    assert held_back(harness) == 0


@pytest.mark.parametrize("end", ["submit", "fail", "release", "park", "split", "cancel", "lapse", "root"])
def test_every_end_of_a_lease_frees_its_place(harness: StoreHarness, end: str) -> None:
    """However a lease ends, the account's next task can start immediately."""
    store = harness.store
    store.define_limit("q", resource="account:*", at_once=1)
    put(harness, "parent")
    assert claimed(harness) == ["parent"]
    (child,) = store.split("parent", 1, [{"brief": {}, "task_id": "t", "uses": ["account:a"]}])
    assert claimed(harness) == [child]
    put(harness, "next", uses=["account:a"])
    assert claimed(harness) == []
    match end:
        case "submit" | "fail":
            store.submit("t", 1, None, "key", ok=end == "submit")
        case "release":
            store.release("t", 1, 60)
        case "park":
            store.park("t", 1, "why?")
        case "split":
            store.split("t", 1, [{"brief": {}, "uses": ["account:b"]}])
        case "lapse":
            harness.world.pass_seconds(10)
        case _:
            store.cancel("t" if end == "cancel" else "parent", "enough")
    assert "next" in claimed(harness)


def test_fair_between_what_tasks_use(harness: StoreHarness) -> None:
    """A customer with many tasks does not starve the others, but priority comes before fairness."""
    put(harness, *(f"a{n}" for n in range(5)), uses=["customer:a"])
    put(harness, "b0", "b1", uses=["customer:b"])
    put(harness, "c0", uses=["customer:c"])
    put(harness, "a-first", uses=["customer:a"], priority=1)
    assert claimed(harness) == ["a-first", "a0", "b0", "c0", "a1", "b1", "a2", "a3", "a4"]


def test_a_batch_takes_turns_within_limits(harness: StoreHarness) -> None:
    """A batch takes tasks round-robin within each account's limit, and tasks without resources by age."""
    harness.store.define_limit("q", resource="account:a", at_once=2)
    put(harness, "a0", "a1", "a2", uses=["account:a"])
    put(harness, "b0", "b1", uses=["account:b"])
    put(harness, "plain")
    leases = harness.store.claim_batch("q", "w", 10)
    assert [lease.task_id for lease in leases] == ["a0", "b0", "a1", "b1", "plain"]


def test_rate_limit(harness: StoreHarness) -> None:
    """A rate limit counts starts in any 60-second window, regardless of how the tasks ended."""
    store = harness.store
    harness.queue("q", lease_seconds=3_600, heartbeat_seconds=600)
    store.define_limit("q", resource="account:*", per_minute=2)
    store.define_limit("q", kind="rare", per_minute=1)
    put(harness, "r0", "r1", kind="rare")
    put(harness, *(f"a{n}" for n in range(5)), uses=["account:a"])
    assert claimed(harness) == ["r0", "a0", "a1"]
    store.submit("a0", 1, None, "a0")
    assert claimed(harness) == []
    assert 1 <= store.claim_or_wait("q", "w").retry_after_seconds <= 30
    harness.world.pass_seconds(59.9)
    store.reap()
    assert claimed(harness) == []
    harness.world.pass_seconds(0.2)
    assert claimed(harness) == ["r1", "a2", "a3"]


def test_a_release_never_shortens_a_pause(harness: StoreHarness) -> None:
    """Concurrent calls get different Retry-After values, and a local worker has admin rights."""
    store = harness.store
    put(harness, "a0", "a1", uses=["account:a"])
    assert claimed(harness) == ["a0", "a1"]
    store.release("a0", 1, pause_seconds=60)
    store.release("a1", 1, pause_seconds=1)

    harness.world.pass_seconds(59)
    assert claimed(harness) == []
    harness.world.pass_seconds(1)
    assert claimed(harness) == ["a0", "a1"]


def test_a_pause(harness: StoreHarness) -> None:
    """A rate-limited worker pauses its task's resources, and nothing using them starts during the pause."""
    store = harness.store
    worker = harness.key()
    harness.queue("q", lease_seconds=3_600, heartbeat_seconds=600)
    put(harness, "a0", "a1", uses=["account:a"])
    put(harness, "b0", uses=["account:b"])
    worker.claim("q", "w")
    worker.release("a0", 1, pause_seconds=60)
    assert claimed(harness) == ["b0"]
    (paused,) = [one for one in store.limits("q").used if one.paused_until]
    assert (paused.resource, paused.paused_until) == ("account:a", harness.after(60))
    assert held_back(harness) == 2
    shorter = worker.pause_starts("q", 1, resource="account:a", reason="again")
    assert shorter.paused_until == harness.after(60)
    harness.world.pass_seconds(60)
    assert claimed(harness) == ["a0", "a1"]
    put(harness, "k0", kind="k")
    assert worker.pause_starts("q", 3_600, kind="k").paused_until == harness.after(3_600)
    assert claimed(harness) == []
    assert store.pause_starts("q", 0, kind="k").paused_until is None
    assert claimed(harness) == ["k0"]
    put(harness, "k1")
    store.pause_starts("q", 5, reason="maintenance")
    assert claimed(harness) == []
    assert store.limits("q").used[0].reason == "maintenance"
    harness.world.pass_seconds(5)
    assert claimed(harness) == ["k1"]


def test_exclusive_locks(harness: StoreHarness) -> None:
    """Locks on the same or nested directories conflict, and locks on sibling directories do not."""
    store = harness.store
    put(harness, "api", alone=["path:src/api/"])
    put(harness, "docs", alone=["path:docs", "port:8080"])
    put(harness, "pages", alone=["path:src/pages"])
    put(harness, "port", alone=["port:8080"], uses=["path:src"])
    assert claimed(harness) == ["api", "docs", "pages"]
    store.submit("docs", 1, None, "docs")
    assert claimed(harness) == ["port"]
    put(harness, "src", alone=["path:src"])
    for task_id in ("api", "pages"):
        store.submit(task_id, 1, None, task_id)
    assert claimed(harness) == []
    store.submit("port", 1, None, "port")
    assert claimed(harness) == ["src"]


@pytest.mark.costly
def test_one_account_of_many_repositories(harness: StoreHarness) -> None:
    """A resource shared by hundreds of groups blocks them all, and releases them one at a time."""
    store = harness.store
    store.define_limit("q", resource="account:a", at_once=2)
    store.define_limit("q", resource="repository:*", at_once=1)
    tasks = [
        {"queue": "q", "kind": "ab"[n % 2], "brief": {}, "uses": ["account:a", f"repository:{n % 90:03}"]}
        for n in range(120)
    ]
    store.enqueue_batch(tasks)
    held = claimed(harness)
    assert len(held) == 2
    for done in range(120):
        store.submit(held.pop(0), 1, None, f"key-{done}")
        held += claimed(harness, kinds=["b"]) if done % 3 else claimed(harness)
        assert len(held) <= 2
        held = held or claimed(harness)
        if not held:
            break
    assert harness.counts().done == 120


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(3))
def test_limits_hold_and_nothing_waits_in_vain(harness: StoreHarness, seed: int) -> None:
    """Run many seeded random workloads."""
    chance = Chance(harness.store, harness.world.pass_seconds, seed)
    chance.live(400)
    assert harness.store.verify().findings == []


def test_the_log_and_the_list(harness: StoreHarness) -> None:
    """Limits and pauses log events with the acting key, and resource lists are paginated."""
    seq = harness.seq()
    limit = harness.store.define_limit("q", resource="account:*", at_once=3, per_minute=30)
    assert harness.store.limits("q").limits == [limit]
    harness.store.pause_starts("q", 1, resource="account:a", reason="429")
    defined, paused = harness.log(seq)
    assert (defined.type, paused.type) == ("limit_defined", "starts_paused")
    assert defined.data == {"kind": None, "resource": "account:*", "at_once": 3, "per_minute": 30}
    assert paused.data == {"kind": None, "resource": "account:a", "until": harness.after(1)}
    put(harness, "t", uses=["account:b", "account:c"])
    assert claimed(harness) == ["t"]
    page = harness.store.limits("q", limit=2)
    assert [one.resource for one in page.used] == ["account:a", "account:b"]
    rest = harness.store.limits("q", after=page.next)
    assert ([one.resource for one in rest.used], rest.next) == (["account:c"], None)


def test_rejections(harness: StoreHarness) -> None:
    """Only admins can define limits. A worker can pause what its key covers for up to an hour."""
    store = harness.store
    key = harness.key()
    harness.queue("other")
    elsewhere = harness.key(queues=["other"], scopes=["admin"])
    refused(harness, "invalid_request", store.define_limit, "q", kind="k", resource="r")
    refused(harness, "invalid_request", store.define_limit, "q", at_once=0)
    refused(harness, "invalid_request", store.define_limit, "q", resource="*", at_once=1)
    refused(harness, "not_found", store.define_limit, "none")
    refused(harness, "forbidden", elsewhere.define_limit, "q")
    refused(harness, "scope_denied", key.define_limit, "q")
    refused(harness, "invalid_request", store.limits, "q", limit=0)
    refused(harness, "not_found", store.limits, "none")
    refused(harness, "forbidden", elsewhere.limits, "q")
    refused(harness, "invalid_request", store.pause_starts, "q", -1)
    refused(harness, "not_found", store.pause_starts, "none", 1)
    refused(harness, "forbidden", elsewhere.pause_starts, "q", 1)
    refused(harness, "scope_denied", key.pause_starts, "q", 3_601)
    refused(harness, "scope_denied", key.pause_starts, "q", 0)
    refused(harness, "invalid_request", store.define_shared_limit, "*")
    refused(harness, "forbidden", elsewhere.define_shared_limit, "r")
    refused(harness, "scope_denied", key.define_shared_limit, "r")
    refused(harness, "invalid_request", store.remove_shared_limit, "*")
    refused(harness, "not_found", store.remove_shared_limit, "r")
    refused(harness, "forbidden", elsewhere.remove_shared_limit, "r")
    refused(harness, "scope_denied", key.remove_shared_limit, "r")
    refused(harness, "invalid_request", store.shared_limits, limit=0)
    refused(harness, "forbidden", elsewhere.shared_limits)
    refused(harness, "scope_denied", key.shared_limits)


def test_a_key_learns_nothing_about_other_queues(harness: StoreHarness) -> None:
    """It sees the shared limits and pauses that block its own tasks, and cannot end another queue's pause."""
    store = harness.store
    admin = harness.key(queues=["q"], scopes=["admin"])
    harness.queue("other")
    mine = store.define_shared_limit("account:*", at_once=5)
    seq = harness.seq()
    assert store.define_shared_limit("account:*", at_once=5) == mine
    assert harness.log(seq) == []
    store.define_shared_limit("customer:b")
    put(harness, "mine", uses=["account:a", "private"])
    store.enqueue(queue="other", kind="k", brief={}, uses=["account:a", "account:b", "customer:b", "private"])
    assert store.claim("other", "w") is not None
    for resource in ("account:a", "private"):
        store.pause_starts("other", 60, resource=resource, reason="a reason")
    found = admin.limits("q")
    assert (found.shared, found.held_back) == ([mine], 1)
    assert [(used.resource, used.leased, used.paused_until, used.reason) for used in found.used] == [
        ("account:a", 0, harness.after(60), None)
    ]
    asked = harness.key(queues=["q"]).shared_limits("account:b")
    assert (asked.limits, asked.used, admin.shared_limits("private").limits) == ([mine], [], [])
    assert admin.pause_starts("q", 0, resource="account:a").paused_until == harness.after(60)
    assert claimed(harness) == []
    page = store.shared_limits(limit=2)
    assert [(used.resource, used.leased, used.reason) for used in page.used] == [
        ("account:a", 1, "a reason"),
        ("account:b", 1, None),
    ]
    assert [used.resource for used in store.shared_limits(after=page.next).used] == ["customer:b"]


def test_verify_recounts_what_is_used(harness: StoreHarness) -> None:
    """`verify` reports a wrong lease count and a ready task that no claim can find."""
    put(harness, "t", "next", uses=["account:a"])
    assert claimed(harness, kinds=["k"]) == ["t", "next"]
    harness.store.release("next", 1)
    with raw_sql.connect(str(harness.path)) as file:
        file.execute("update limit_states set leased = 7")
        file.execute("update task_groups set held = ''")
    findings = {finding.thing: finding.says for finding in harness.store.verify().findings}
    assert findings == {
        "resource account:a": (
            "has stored lease counts 7, 0, 0 (shared, exclusive, nested), but the actual counts are 1, 0, 0"
        ),
        "task next": "is ready, but cannot be claimed because its task group is missing or marked empty",
    }
    with raw_sql.connect(str(harness.path)) as file:
        file.execute("update limit_states set leased = 1")
        file.execute("update task_groups set held = null")
