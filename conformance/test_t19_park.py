"""T19: parking ends a lease without a failure, and the task waits for input."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from conformance.audit import audit
from conformance.bench import PAST_SHORT, SHORT, Bench, code_of, together
from tessera.models import TaskView


def park(bench: Bench, queue: str, resume_within: float | None = None) -> TaskView:
    """Claim the queue's next task and park it."""
    lease = bench.claim(queue, "asker")
    return bench.client.park(lease.task_id, lease.fencing_token, "which one?", resume_within)


def test_a_park_ends_the_lease_without_a_failure(bench: Bench) -> None:
    """A parked task waits for input, its token is stale, and no failure is counted."""
    queue = bench.queue(max_attempts=1)
    task_id = bench.enqueue(queue)
    view = park(bench, queue)
    assert view == bench.task(task_id)
    assert (view.state, view.wait_reason, view.park_reason) == ("waiting", "input", "which one?")
    assert (view.failures, view.parks, view.attempts, view.worker) == (0, 1, 1, None)
    assert (view.expires_at, view.resume_at) == (None, None)
    bench.idle(queue)
    with bench.refused("stale_lease", task_id):
        bench.client.submit(task_id, view.fencing_token, None, bench.name("k"))
    assert bench.counts(queue) == {"waiting": 1}
    assert bench.last(task_id, "parked").worker == "asker"
    audit(bench)


def test_resume_makes_the_task_ready_with_its_input(bench: Bench) -> None:
    """After a resume, the next lease has a new token, and every later lease includes the input."""
    queue = bench.queue()
    task_id = bench.enqueue(queue, brief={"ask": True})
    park(bench, queue)
    view = bench.client.resume(task_id, {"choice": [1, "b"]})
    assert (view.state, view.wait_reason, view.park_reason, view.parks) == ("ready", None, None, 1)
    lease = bench.claim(queue)
    assert (lease.fencing_token, lease.attempts, lease.failures, lease.parks) == (2, 2, 0, 1)
    assert lease.brief == {"ask": True}
    assert [(entry.park, entry.input) for entry in lease.inputs] == [(1, {"choice": [1, "b"]})]
    bench.fail(lease)
    assert bench.claim(queue).inputs == lease.inputs
    assert bench.story(task_id)[:4] == ["enqueued", "claimed", "parked", "resumed"]
    audit(bench)


def test_each_park_keeps_its_own_input(bench: Bench) -> None:
    """After several parks, the lease includes every input in order with its park number."""
    queue = bench.queue(max_attempts=1)
    task_id = bench.enqueue(queue)
    inputs = [None, False, "three", {"four": 4}]
    for number, entry in enumerate(inputs, start=1):
        assert park(bench, queue).parks == number
        bench.client.resume(task_id, entry)
    lease = bench.claim(queue)
    assert (lease.parks, lease.attempts, lease.failures) == (4, 5, 0)
    assert [(entry.park, entry.input) for entry in lease.inputs] == list(enumerate(inputs, start=1))
    assert lease.inputs == sorted(lease.inputs, key=lambda entry: entry.resumed_at)
    assert bench.ok(lease).state == "done"
    audit(bench)


def test_resume_for_another_park_is_rejected(bench: Bench) -> None:
    """An answer to an earlier park is never accepted for a later one."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    park(bench, queue)
    bench.client.resume(task_id, "first", park=1)
    park(bench, queue)
    for wrong in (1, 3):
        with bench.refused("invalid_state", task_id):
            bench.client.resume(task_id, "late", park=wrong)
    bench.client.resume(task_id, "second", park=2)
    with bench.refused("invalid_state", task_id):
        bench.client.resume(task_id, "twice", park=2)
    assert [entry.input for entry in bench.claim(queue).inputs] == ["first", "second"]
    audit(bench)


def test_only_a_parked_task_can_be_resumed(bench: Bench) -> None:
    """Resume is `invalid_state` for a task that is not parked, and `not_found` for an unknown task."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    depending = bench.enqueue(queue, depends_on=[task_id])
    with bench.refused("invalid_state", task_id):
        bench.client.resume(task_id, {})
    lease = bench.claim(queue)
    for waiting in (task_id, depending):
        with bench.refused("invalid_state", waiting):
            bench.client.resume(waiting, {})
    bench.ok(lease)
    with bench.refused("invalid_state", task_id):
        bench.client.resume(task_id, {})
    with bench.refused("not_found"):
        bench.client.resume(bench.name("nobody"), {})
    audit(bench)


def test_parking_requires_a_live_lease(bench: Bench) -> None:
    """An unissued token, an expired lease and an ended lease cannot park a task."""
    queue = bench.queue(**SHORT)
    task_id = bench.enqueue(queue)
    token = bench.claim(queue).fencing_token
    with bench.refused("stale_lease"):
        bench.client.park(task_id, token + 1, "guessed")
    bench.pass_seconds(PAST_SHORT)
    with bench.refused("stale_lease"):
        bench.client.park(task_id, token, "lapsed")
    assert (bench.task(task_id).failures, bench.task(task_id).parks) == (1, 0)
    bench.lengthen(queue)
    lease = bench.claim(queue)
    bench.client.park(task_id, lease.fencing_token, "in time")
    with bench.refused("stale_lease", task_id):
        bench.client.park(task_id, lease.fencing_token, "again")
    audit(bench)


@pytest.mark.parametrize("notice", ["claim", "reap", "resume"])
def test_park_times_out(bench: Bench, notice: str) -> None:
    """With `resume_within`, the task resumes itself with a `timed_out` input and no failure."""
    queue = bench.queue(max_attempts=1)
    task_id = bench.enqueue(queue)
    resume_at = park(bench, queue, resume_within=1).resume_at
    assert resume_at is not None
    bench.idle(queue)
    bench.pass_until(resume_at)
    notices: dict[str, Callable[[], object]] = {
        "claim": lambda: None,
        "reap": lambda: bench.client.reap(),
        "resume": lambda: code_of(lambda: bench.client.resume(task_id, "too late")),
    }
    assert notices[notice]() in (None, "invalid_state") or notice == "reap"
    lease = bench.claim(queue)
    assert (lease.task_id, lease.failures, lease.parks) == (task_id, 0, 1)
    assert [(entry.park, entry.input) for entry in lease.inputs] == [(1, {"timed_out": True})]
    assert bench.story(task_id) == ["enqueued", "claimed", "parked", "park_expired", "claimed"]
    audit(bench)


def test_resume_cancels_the_timeout(bench: Bench) -> None:
    """A task that was resumed in time is unaffected when its park timeout passes."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    resume_at = park(bench, queue, resume_within=2).resume_at
    assert resume_at is not None
    bench.client.resume(task_id, "in time")
    lease = bench.claim(queue)
    bench.pass_until(resume_at)
    bench.client.reap()
    assert bench.state(task_id) == "leased"
    assert [entry.input for entry in lease.inputs] == ["in time"]
    bench.ok(lease)
    audit(bench)


def test_park_without_a_timeout_waits_indefinitely(bench: Bench) -> None:
    """Neither a reap nor a claim resumes a task that was parked without `resume_within`."""
    queue = bench.queue(**SHORT)
    task_id = bench.enqueue(queue)
    park(bench, queue)
    bench.pass_seconds(PAST_SHORT)
    bench.client.reap()
    bench.idle(queue)
    assert (bench.state(task_id), bench.task(task_id).failures) == ("waiting", 0)
    audit(bench)


def test_concurrent_resumes_have_one_winner(bench: Bench) -> None:
    """Of 8 concurrent resumes, one stores its input and seven are rejected."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    park(bench, queue)
    codes = together(8, lambda n: code_of(lambda: bench.client.resume(task_id, n)))
    assert sorted(map(str, codes)) == ["None"] + ["invalid_state"] * 7
    assert [entry.input for entry in bench.claim(queue).inputs] == [codes.index(None)]
    audit(bench)


def test_input_must_match_the_schema(bench: Bench) -> None:
    """Input that violates the park's schema is rejected, and the task stays parked."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    schema = {"type": "object", "required": ["n"], "properties": {"n": {"type": "integer"}}}
    bench.client.park(task_id, lease.fencing_token, "a number", input_schema=schema)
    for wrong in ({}, {"n": "one"}, None):
        with bench.refused("invalid_request", task_id):
            bench.client.resume(task_id, wrong)
    bench.client.resume(task_id, {"n": 1})
    assert [entry.input for entry in bench.claim(queue).inputs] == [{"n": 1}]
    audit(bench)
