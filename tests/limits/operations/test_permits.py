"""Shared limits count the steps that ask for a permit."""

from tests.support.refusals import refused

VERBS = ("start_step",)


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
