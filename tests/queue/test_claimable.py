"""`claimable` lists a task exactly when a claim would succeed."""

from random import Random

import pytest

from tests.support.refusals import refused


def listed(store, *args, **options):
    return [task.task_id for task in store.claimable(*args, **options)]


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(10))
def test_it_predicts_the_next_claim(harness, seed):
    store = harness.store
    random = Random(seed)
    held = []
    tasks = []
    outcomes = set()
    queues = [harness.queue(name, backoff_base_seconds=4) for name in "ab"]
    store.define_limit("a", at_once=3, per_minute=20)
    store.define_limit("b", resource="db", at_once=1)
    store.define_shared_limit("gpu", at_once=1)
    options = [
        {},
        {"delay_seconds": 5},
        {"uses": ["db"]},
        {"uses": ["gpu"]},
        {"alone": ["db"]},
        {"priority": 1},
    ]
    for _ in range(150):
        queue = random.choice(queues)
        chance = random.random()
        if chance < 0.3:
            tasks.append(harness.enqueue(queue, **random.choice([*options, {"depends_on": tasks[-1:]}])))
        elif chance < 0.45 and held:
            random.choice([harness.ok, harness.fail])(held.pop())
        elif chance < 0.5:
            random.choice([store.pause_queue, store.resume_queue, store.resume_queue])(queue)
        elif chance < 0.6:
            harness.world.pass_seconds(random.choice([1, 6]))
            held.clear()
        else:
            expected = listed(store, queue, limit=3)
            lease = store.claim(queue, "w")
            assert bool(lease) == bool(expected)
            held += [lease] if lease else []
            outcomes.add(bool(lease))

    assert outcomes == {True, False}
    assert not store.verify().findings


def test_it_leases_nothing_and_uses_up_no_limit(harness):
    harness.store.define_limit("q", per_minute=2)
    tasks = [harness.enqueue() for _ in range(3)]
    seq = harness.seq()

    assert [listed(harness.store, limit=100) for _ in range(3)] == [tasks[:2]] * 3
    assert harness.seq() == seq


def test_it_keeps_a_place_in_line_for_a_shared_resource(harness):
    store = harness.store
    store.define_shared_limit("gpu", at_once=1)
    lease = harness.leased(harness.queue("greedy"), uses=["gpu"])
    harness.enqueue("greedy", uses=["gpu"])
    task_id = harness.enqueue(uses=["gpu"])
    assert listed(store, "q") == []
    harness.ok(lease)

    assert store.claim("greedy", "w") is None
    assert listed(store, "q") == [task_id]


def test_it_runs_due_schedules(harness):
    harness.store.define_schedule("often", task={"queue": "q", "kind": "k", "brief": {}}, every_seconds=60)
    harness.world.pass_seconds(61)

    assert listed(harness.store) == [harness.claim().task_id]


def test_it_lists_lite_tasks(harness):
    store = harness.store
    store.define_workspace("ws_a", name="Workspace")
    store.assign_queue("ws_a", harness.queue("lite"))
    store.define_role("ws_a", "role_a", "Role")
    fields = {"workspace_id": "ws_a", "queue_id": "lite", "required_role_id": "role_a"}
    store.define_lite_task(**fields, title="Title", brief="Brief", task_id="task_a")

    assert listed(store) == listed(store, "lite", ["lite"]) == ["task_a"]
    assert listed(harness.key()) == []


def test_a_key_sees_only_what_it_may_claim(harness):
    harness.enqueue(harness.queue("other"))
    harness.enqueue(kind="other")
    harness.enqueue(kind="k", effect_class="write-repo")
    task_id = harness.enqueue(kind="k")
    key = harness.key(queues=["q"], kinds=["k"], effect_classes=["read"])

    assert listed(key, limit=100) == [task_id]
    refused(harness, "forbidden", key.claimable, "other")
    refused(harness, "forbidden", key.claimable, "q", ["other"])
    refused(harness, "scope_denied", key.claimable, effect_classes=["write-repo"])
    refused(harness, "not_found", key.claimable, "absent")
    refused(harness, "invalid_request", key.claimable, limit=101)
