"""A worker runs a marked step only if the tasks that it needs have succeeded."""

from __future__ import annotations

import pytest

import tessera
from tessera.core import needs, task_addresses
from tessera.swarm.lifecycle.tasks import enqueue_landing
from tessera.testing import temporary_store
from tessera.worker import Worker
from tessera.worker.needed_tasks import POSTPONE_SECONDS_MAX
from tessera.worker.worker import survive_pauses

MARK = needs.mark(1)
LANDED = {"landed": "beef", "into": "main", "branch": "b"}
REFUSED = {"landed": None, "branch": "b", "why": "The check fails."}


def add_steps(store, queue="q"):
    """Add a task, and a step in `q` that needs it. Return their ids."""
    first = store.enqueue(queue=queue, kind="first", brief={}, title="Implement B")
    return first, store.enqueue(queue="q", kind="step", brief={}, labels=MARK, depends_on=[first])


def finish(store, queue, output, kinds=None):
    lease = store.claim(queue, "w", kinds)
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)


def attempt(store, prepare=id):
    """Let a worker claim a step. If it runs, it returns the outputs that it was given."""
    worker = Worker("q", store)
    worker.handles("step")(lambda lease, context: [each.output for each in lease.dependencies])
    prepare(worker)
    return worker.run_once()


def question(store, task_id):
    (asked,) = store.questions(task_id, open=True).questions
    return asked


def hold_and_run(owner, store) -> None:
    first, step = add_steps(owner)
    owner.cancel(first, "No.")
    for answer in (needs.RECHECK, needs.RUN):
        assert attempt(store).word == "parked"
        asked = question(owner, step)
        assert f'"Implement B" ({first}), which was cancelled' in asked.question
        owner.answer(asked.question_id, answer)

    assert attempt(store).output == [None]
    assert owner.task(step).failures == 0


def test_a_step_waits_until_it_is_told_to_run(backend) -> None:
    hold_and_run(backend.owner, backend.store)


@pytest.mark.external
def test_a_step_waits_on_postgres(dsn) -> None:
    with tessera.open(dsn) as store:
        store.define_queue("q")
        hold_and_run(store, store)


def test_a_queued_step_waits_for_a_retry_and_gets_its_result(store, world) -> None:
    first, _ = add_steps(store)
    store.cancel(first, "No.")
    store.requeue_tasks([first])
    assert attempt(store).word == "released"
    finish(store, "q", "second try", ["first"])
    world.pass_seconds(POSTPONE_SECONDS_MAX)

    assert attempt(store).output == ["second try"]


def test_a_retried_step_keeps_its_mark(store) -> None:
    first, step = add_steps(store)
    store.cancel(step, "No.")
    store.cancel(first, "No.")
    store.requeue_tasks([step])

    assert attempt(store).word == "parked"


@pytest.fixture
def landing(store):
    """The id of a step whose needed task a swarm has done, but not landed."""
    store.define_queue("q.landing")
    first, step = add_steps(store)
    enqueue_landing(store, "q", first, "Implement B", [])
    finish(store, "q", "work")
    return step


@pytest.mark.parametrize(("output", "word"), [(LANDED, "done"), (REFUSED, "parked")])
def test_a_swarms_work_must_land(store, world, landing, output, word) -> None:
    assert attempt(store).word == "released"
    finish(store, "q.landing", output)
    world.pass_seconds(POSTPONE_SECONDS_MAX)

    assert attempt(store).word == word


def test_a_key_that_cannot_read_the_landing_asks(store, landing) -> None:
    attempt(store.as_key(store.issue_key(queues=["q"], effect_classes=["read"]).key))

    assert "cannot tell whether that has landed" in question(store, landing).question


@pytest.mark.parametrize(("event", "word"), [("done", "done"), ("cancelled", "parked"), ("lands", "parked")])
def test_a_key_that_cannot_read_the_needed_task_relies_on_the_lease(store, event, word) -> None:
    store.define_queue("hidden")
    first, _ = add_steps(store, "hidden")
    if event == "lands":
        store.define_queue("hidden.landing")
        enqueue_landing(store, "hidden", first, "Implement B", [])
    store.cancel(first, "No.") if event == "cancelled" else finish(store, "hidden", "work")

    assert attempt(store.as_key(store.issue_key(queues=["q"], effect_classes=["read"]).key)).word == word


@pytest.mark.parametrize(("queues", "text"), [(None, "was cancelled"), (["q"], "not in this store")])
def test_an_imported_step_waits(store, world, queues, text) -> None:
    store.define_queue("other")
    first, step = add_steps(store, "other")
    store.cancel(first, "No.")
    with temporary_store(world) as copy:
        copy.import_lines(store.export(queues))
        attempt(copy)

        assert text in question(copy, step).question


def test_an_outage_during_the_check_counts_no_failure(store, outage) -> None:
    _, step = add_steps(store)
    finish(store, "q", "work")
    outage.only = ("task",)
    outage.times = 1

    assert attempt(tessera.Tessera(outage)).word == "released"
    assert store.task(step).failures == 0


def test_a_swarms_worker_is_left_to_its_own_gate(store) -> None:
    store.cancel(add_steps(store)[0], "No.")

    assert attempt(store, survive_pauses).word == "done"


def test_an_unmarked_dependent_runs_without_a_lookup(store, outage) -> None:
    first = store.enqueue(queue="q", kind="first", brief={})
    store.enqueue(queue="q", kind="step", brief={}, labels={"a": "b"}, depends_on=[first])
    store.cancel(first, "No.")
    outage.only = ("task", "handover", "results")
    outage.times = 1

    assert attempt(tessera.Tessera(outage)).word == "done"
    assert outage.times == 1


def test_a_child_with_the_mark_is_not_held(store) -> None:
    """Version 0.7 passes the mark on."""
    store.enqueue(queue="q", kind="first", brief={})
    lease = store.claim("q", "w")
    store.split(lease.task_id, lease.fencing_token, [{"kind": "step", "brief": {}, "labels": MARK}])

    assert attempt(store).word == "done"


def test_the_mark_is_not_displayed() -> None:
    assert task_addresses.shown_labels({"a": "b", **MARK}) == {"a": "b"}


@pytest.mark.parametrize("value", ["2", "gpu"])
def test_a_users_label_with_the_same_key_is_no_mark(store, value) -> None:
    """Version 0.7 reserves no such key."""
    labels = {needs.LABEL: value}
    parent = store.enqueue(queue="q", kind="first", brief={}, labels=labels)
    lease = store.claim("q", "w")
    store.split(parent, lease.fencing_token, [{"kind": "child", "brief": {}}])
    store.enqueue(queue="q", kind="step", brief={}, labels=labels)

    assert attempt(store).word == "done"
    assert store.task(store.task(parent).children[0]).labels == labels
