"""Races to end a wait: each wait ends exactly once."""

from __future__ import annotations

from functools import partial

from tessera.queue.models import Receipt, TaskView
from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused
from tests.system.cases.races import rounds, run_concurrently


def test_d06_a_dependent_enqueued_while_its_dependencies_end(harness: StoreHarness) -> None:
    """D06: a task enqueued while five threads finish its dependencies becomes ready, released at most
    once.
    """
    for number in rounds(15, 500):
        leases = [harness.leased(task_id=f"a{number}-{n}", kind="a") for n in range(5)]
        ids = [lease.task_id for lease in leases]
        actions = [partial(harness.ok, lease, lease.task_id) for lease in leases]
        *_, task_id = run_concurrently([*actions, partial(harness.enqueue, depends_on=ids)])
        task = harness.store.task(task_id)
        assert (task.state, task.pending_deps, task.wait_reason) == ("ready", 0, None)
        assert harness.story(task_id).count("dependencies_met") <= 1
        lease = harness.claim()
        assert [(dep.task_id, dep.output) for dep in lease.dependencies] == [(id_, id_) for id_ in ids]
        harness.ok(lease)


def test_d07_cancel_races_with_dependency_submit(harness: StoreHarness) -> None:
    """D07: when a cancel races with a submit, one wins, and the dependent is released once with that
    outcome.
    """
    won = set()
    for number in rounds(30, 500):
        lease = harness.leased(kind="first")
        dependent = harness.enqueue(depends_on=[lease.task_id])
        submit = partial(harness.store.submit, lease.task_id, 1, "out", f"i{number}")
        cancel = partial(harness.store.cancel, lease.task_id, "r")
        actions = [submit, cancel] if number % 2 else [cancel, submit]
        submitted, cancelled = (
            run_concurrently(actions) if number % 2 else reversed(run_concurrently(actions))
        )
        state = harness.state(lease.task_id)
        won.add(state)
        if state == "done":
            assert isinstance(submitted, Receipt)
            assert cancelled == "invalid_state"
        else:
            assert isinstance(cancelled, TaskView)
            assert submitted == "stale_lease"
        assert harness.story(dependent) == ["enqueued", "dependencies_met"]
        (dep,) = harness.claim(kinds=["k"]).dependencies
        assert (dep.state, dep.output) == (state, "out" if state == "done" else None)
    assert won <= {"done", "cancelled"}


def test_d16_sixteen_resumes_of_one_park(harness: StoreHarness) -> None:
    """D16: of 16 concurrent resumes with two API keys, one succeeds, and only its input is stored."""
    keys = harness.key(), harness.key()
    for _ in rounds(8, 200):
        task_id = harness.parked().task_id
        responses = run_concurrently([partial(keys[n % 2].resume, task_id, {"n": n}) for n in range(16)])
        (winner,) = [n for n, response in enumerate(responses) if isinstance(response, TaskView)]
        assert responses.count("invalid_state") == 15
        lease = harness.claim()
        assert [entry.input for entry in lease.inputs] == [{"n": winner}]
        assert harness.story(task_id).count("resumed") == 1
        harness.ok(lease)


def test_d16_resume_races_with_park_timeout(harness: StoreHarness) -> None:
    """D16: a resume that races with the reaper at the park's timeout stores one input, never both."""
    with harness.beside() as reaper:
        for number in rounds(12, 200):
            task_id = harness.parked(resume_within=5).task_id
            harness.world.pass_seconds(5 if number % 3 else 4.999999)
            responses = run_concurrently([partial(harness.store.resume, task_id, "human"), reaper.reap])
            inputs = [row[2] for row in dump(harness.path)["task_inputs"] if row[0] == number + 1]
            assert inputs == (['{"timed_out":true}'] if number % 3 else ['"human"'])
            assert (responses[0] == "invalid_state") is bool(number % 3)
            harness.store.cancel(task_id, "done with")


def test_d19_cancel_reports_its_outcome(harness: StoreHarness) -> None:
    """D19: a cancel either returns the cancelled task or fails, and it always fails on a task that has
    ended.
    """
    for number in rounds(30, 1_000):
        lease = harness.leased()
        ok = bool(number % 2)
        submitted, cancelled = run_concurrently(
            [
                partial(harness.store.submit, lease.task_id, 1, None, f"i{number}", ok=ok),
                partial(harness.store.cancel, lease.task_id, "r"),
            ]
        )
        state = harness.state(lease.task_id)
        if isinstance(cancelled, TaskView):
            assert (cancelled.state, state) == ("cancelled", "cancelled")
            assert submitted == "stale_lease" or submitted.state == "ready"
        else:
            assert (cancelled, state, submitted.state) == ("invalid_state", "done", "done")
        refused(harness, "invalid_state", harness.store.cancel, lease.task_id, "again")
        assert harness.story(lease.task_id).count("cancelled") == (state == "cancelled")
    harness.queue("q", max_attempts=1)
    refused(harness, "invalid_state", harness.store.cancel, harness.dead(), "r")
