"""In a queue with `turns_by`, the values of a label take turns."""

import pytest

from tessera.testing import temporary_store
from tests.queue.limits.scene import on_every_engine


def add(store, queue, tenants, **fields):
    """Enqueue a task for each letter. `-` stands for a task without labels."""
    labels = [{} if name == "-" else {"tenant": name, "page": str(page)} for page, name in enumerate(tenants)]
    return store.enqueue_batch(
        [dict(queue=queue, kind="k", brief={}, labels=each, **fields) for each in labels]
    )


def served(store, queue, count=100):
    """Finish up to `count` tasks, one at a time, and return their tenants in that order."""
    order = ""
    while len(order) < count and (lease := store.claim(queue, "w")):
        order += (lease.labels or {}).get("tenant", "-")
        store.submit(lease.task_id, lease.fencing_token, output=1, idempotency_key=lease.task_id)
    return order


def takes_turns(order, tenants):
    return sorted(order[: len(tenants)]) == sorted(tenants)


@on_every_engine
def test_only_a_queue_that_asks_departs_from_oldest_first(scene):
    store = scene.store
    queue = scene.queue
    add(store, queue, "aab")
    assert served(store, queue) == "aab"

    assert store.define_queue(queue, turns_by="tenant").turns_by == "tenant"
    assert store.pause_queue(queue).turns_by == store.define_queue(queue, paused=False).turns_by == "tenant"
    add(store, queue, "--aab")
    assert takes_turns(served(store, queue), "-ab")

    assert not store.define_queue(queue, turns_by=None).turns_by
    add(store, queue, "aab")
    assert served(store, queue) == "aab"


def test_priority_comes_before_turns(scene):
    store = scene.store
    queue = scene.queue
    store.define_queue(queue, turns_by="tenant")
    add(store, queue, "b")
    add(store, queue, "aaa", priority=1)
    assert served(store, queue) == "aaab"


@pytest.mark.parametrize("own", [{}, {"uses": []}, {"uses": ["provider"]}])
def test_children_share_the_turn_of_their_tenant(scene, own):
    store = scene.store
    queue = scene.queue
    store.define_queue(queue, turns_by="tenant")
    store.define_shared_limit("provider", at_once=1)
    add(store, queue, "a")
    parent = store.claim(queue, "w")
    children = [{"brief": {}, "labels": {"part": str(part)}, **own} for part in range(200)]
    store.fan_out(parent.task_id, parent.fencing_token, children)
    assert served(store, queue, 3) == "aaa"
    add(store, queue, "b", **own)
    assert "b" in served(store, queue, 2)


def test_moved_tasks_follow_the_setting_of_their_new_queue(scene):
    store = scene.store
    plain = scene.queue
    fair = f"{scene.queue}-fair"
    store.define_queue(fair, turns_by="tenant")
    store.edit_tasks(add(store, plain, "aaab"), queue=fair)
    assert takes_turns(served(store, fair), "ab")
    store.edit_tasks(add(store, fair, "aaab"), queue=plain)
    assert served(store, plain) == "aaab"


def test_requeued_tasks_take_turns(scene):
    store = scene.store
    queue = scene.queue
    task_ids = add(store, queue, "aaab")
    for task_id in task_ids:
        lease = store.claim(queue, "w")
        store.submit(task_id, lease.fencing_token, None, task_id, ok=False, error="no", retry=False)
    store.define_queue(queue, turns_by="tenant")
    store.requeue_tasks(task_ids)
    assert takes_turns(served(store, queue), "ab")


def test_a_tenant_is_not_a_resource_that_users_see_or_pause(scene):
    store = scene.store
    queue = scene.queue
    store.define_queue(queue, turns_by="tenant")
    add(store, queue, "ab")
    lease = store.claim(queue, "w")
    assert not store.limits(queue).used
    store.release(lease.task_id, lease.fencing_token, pause_seconds=60)
    assert served(store, queue) == ""


def test_an_import_restores_the_turns(store):
    store.define_queue("q", turns_by="tenant")
    add(store, "q", "aaab", uses=[f"r{number}" for number in range(32)])
    lines = list(store.export())
    with temporary_store() as copy:
        copy.import_lines(lines)
        assert takes_turns(served(copy, "q"), "ab")


@pytest.mark.costly
def test_one_batch_serves_every_tenant_behind_10_000_tasks(store):
    store.define_queue("q", turns_by="tenant")
    for _ in range(10):
        add(store, "q", "a" * 1_000)
    add(store, "q", "bc")
    assert {lease.labels["tenant"] for lease in store.claim_batch("q", "w", limit=3)} == set("abc")
