"""Shared limits count the steps that ask for a permit."""

from tests.support.refusals import refused


def start(harness, permit, task_id="t"):
    return harness.store.start_step(task_id, 1, uses=["llm"], permit=permit)


def test_requests_per_minute_count_each_step_once(harness, lease):
    harness.store.define_shared_limit("llm", per_minute=3)

    assert [start(harness, name).may_start for name in "abacd"] == [True, True, True, True, False]
    assert 59 < start(harness, "d").wait_seconds <= 60
    harness.store.cancel("t", "done with it")
    harness.world.pass_seconds(61)
    harness.leased(task_id="later")
    assert start(harness, "d", "later").may_start


def test_a_permit_ends_with_its_lease(harness, lease):
    harness.store.define_shared_limit("llm", at_once=1)
    harness.leased(task_id="other")

    assert start(harness, "a").may_start
    assert not start(harness, "b", "other").may_start
    harness.store.release("t", 1)
    assert start(harness, "b", "other").may_start


def test_steps_and_tasks_are_counted_separately(harness):
    harness.store.define_shared_limit("llm", at_once=1)
    harness.leased(task_id="t", uses=["llm"])

    assert start(harness, "a").may_start
    assert not start(harness, "b").may_start
    harness.store.enqueue(queue="q", kind="k", brief={}, uses=["llm"])
    assert harness.store.claim("q", "w") is None


def test_rejections(harness, lease):
    store = harness.store
    refused(harness, "invalid_request", store.start_step, "t", 1, uses=["llm"])
    refused(harness, "not_found", store.start_step, "none", 1)
    refused(harness, "stale_lease", store.start_step, "t", 2)
    refused(harness, "forbidden", harness.key(queues=["other"]).start_step, "t", 1)
    refused(harness, "scope_denied", harness.key().start_step, "t", 1)
    refused(harness, "not_found", store.record_costs, "none", 1)
    refused(harness, "invalid_request", store.record_costs, "t", 2)
    refused(harness, "forbidden", harness.key(queues=["other"]).record_costs, "t", 1)


def test_both_operations_together_charge_a_key_once(harness, lease):
    store = harness.store
    (a, b) = ({"key": key, "cost_usd": 1} for key in "ab")
    store.record_costs("t", 1, [a])
    store.record_steps("t", 1, [each | {"name": "ask"} for each in (a, b)])
    store.record_costs("t", 1, [b])

    assert store.workflow_cost("t").usd == 2


def test_a_task_that_misses_its_call_holds_up_its_line_only_briefly(harness, lease):
    harness.store.define_shared_limit("llm", at_once=1)

    def join(task_id):
        return harness.store.start_step(task_id, 1, uses=["llm"], permit=task_id, join_line=True).may_start

    for task_id in ("absent", "next"):
        harness.leased(task_id=task_id)
    assert [join(each) for each in ("t", "absent", "next")] == [True, False, False]
    harness.store.record_costs("t", 1, [{"key": "a", "permit": "t"}])
    assert not join("next")
    harness.world.pass_seconds(6)
    assert join("next")


def test_a_task_that_another_limit_blocks_holds_up_no_one(harness, lease):
    harness.store.define_shared_limit("llm", at_once=2)
    harness.store.define_shared_limit("tenant:*", at_once=1)
    started = []
    for task_id in ("a1", "a2", "b1"):
        harness.leased(task_id=task_id)
        uses = ["llm", f"tenant:{task_id[0]}"]
        started.append(
            harness.store.start_step(task_id, 1, uses=uses, permit=task_id, join_line=True).may_start
        )

    assert started == [True, False, True]
