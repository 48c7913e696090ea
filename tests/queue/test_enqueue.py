"""The `enqueue` operation."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tessera import models
from tessera.queue.models import TaskView
from tests.support.harness import StoreHarness
from tests.support.refusals import refused, unchanged

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def expected(harness: StoreHarness, task_id: str, **changes: object) -> TaskView:
    """Return the expected view of a new task with default fields."""
    fields: dict[str, Any] = {
        **dict(task_id=task_id, queue="q", kind="k", effect_class="read", priority=0, state="ready"),
        **dict(
            wait_reason=None, brief={"for": "q"}, parent_id=None, depth=0, attempts=0, failures=0, parks=0
        ),
        **dict(fencing_token=0, pending_children=0, pending_deps=0, depends_on=[], children=[], worker=None),
        **dict(claimed_at=None, expires_at=None, created_at=harness.now(), updated_at=harness.now()),
        **dict(not_before=None, park_reason=None, parked_by=None, resume_at=None, last_error=None),
        **dict(cancel_reason=None, requeued_from=None),
    }
    return TaskView(**{**fields, **changes})


def test_a_plain_task(harness: StoreHarness) -> None:
    """A task of a queue, a kind and a brief is ready, with every other field at its default."""
    task_id = harness.enqueue()
    assert task_id.startswith("t_")
    assert harness.store.task(task_id) == expected(harness, task_id)
    assert harness.counts().ready == 1


def test_a_task_with_everything(harness: StoreHarness) -> None:
    """Every optional field is stored and returned."""
    harness.enqueue(task_id="first")
    harness.enqueue(
        task_id="all",
        kind="other",
        effect_class="write-repo",
        priority=-7,
        depends_on=["first"],
        delay_seconds=1.5,
        brief={"b": [1.0, None], "a": "é"},
        traceparent=TRACE,
    )
    assert harness.store.task("all") == expected(
        harness,
        "all",
        kind="other",
        effect_class="write-repo",
        priority=-7,
        depends_on=["first"],
        pending_deps=1,
        state="waiting",
        wait_reason="dependencies",
        not_before=harness.after(1.5),
        brief={"a": "é", "b": [1, None]},
    )


def test_enqueue_event(harness: StoreHarness) -> None:
    """One event names the queue, the task and the key; its data holds the trace and no brief."""
    key = harness.key(queues=["q"])
    seq = harness.seq()
    plain = key.enqueue(queue="q", kind="k", brief={"secret": 1})
    traced = key.enqueue(queue="q", kind="k", brief={}, traceparent=TRACE)
    first, second = harness.log(seq)
    assert (first.type, first.queue, first.task_id, first.data) == ("enqueued", "q", plain, None)
    assert (first.worker, first.fencing_token, first.key_id) == (None, None, harness.key_id())
    assert (second.task_id, second.data) == (traced, {"traceparent": TRACE})


def test_ids_sort_by_creation(harness: StoreHarness) -> None:
    """Generated ids increase, so tasks created at the same instant are claimed in order."""
    made = [harness.enqueue() for _ in range(5)]
    assert made == sorted(made)
    assert [harness.claim().task_id for _ in made] == made


def test_an_id_that_is_there_changes_nothing(harness: StoreHarness) -> None:
    """Enqueuing an existing id returns it and ignores the other fields, even a missing dependency."""
    other = {"kind": "x", "brief": {"n": 2}, "priority": 9, "depends_on": ["none"], "delay_seconds": 5}
    harness.enqueue(task_id="same")
    for state in ("ready", "leased", "waiting"):
        if state == "leased":
            lease = harness.claim()
        if state == "waiting":
            harness.store.park("same", lease.fencing_token, "r")
        assert harness.state("same") == state
        assert unchanged(harness, harness.store.enqueue, queue="q", task_id="same", **other) == "same"


@pytest.mark.parametrize("end", ["done", "dead", "cancelled"])
def test_an_id_that_has_ended_stays_ended(harness: StoreHarness, end: str) -> None:
    """Enqueuing the id of a finished task does not restart it, so pipelines are safe to run twice."""
    harness.store.define_queue("q", max_attempts=1)
    lease = harness.leased(task_id="slot:1")
    if end == "done":
        harness.ok(lease)
    elif end == "dead":
        harness.fail(lease)
    else:
        harness.store.cancel("slot:1", "no more")
    assert unchanged(harness, harness.enqueue, task_id="slot:1") == "slot:1"
    assert harness.state("slot:1") == end


def test_dependencies_count_while_they_are_open(harness: StoreHarness) -> None:
    """`pending_deps` counts unfinished dependencies, ignoring duplicates."""
    for task_id in ("done", "open", "parked"):
        harness.enqueue(task_id=task_id, kind=task_id)
    harness.ok(harness.claim(kinds=["done"]))
    parked = harness.claim(kinds=["parked"])
    harness.store.park("parked", parked.fencing_token, "r")
    task = harness.store.task(harness.enqueue(depends_on=["open", "done", "parked", "open", "done"]))
    assert (task.state, task.wait_reason, task.pending_deps) == ("waiting", "dependencies", 2)
    assert task.depends_on == ["done", "open", "parked"]
    ready = harness.store.task(harness.enqueue(depends_on=["done", "done"]))
    assert (ready.state, ready.wait_reason, ready.pending_deps) == ("ready", None, 0)


def test_a_dependency_that_is_not_there_is_named_by_its_place(harness: StoreHarness) -> None:
    """The error gives the dependency's zero-based index in the request, also in a batch."""
    harness.enqueue(task_id="there")
    spec = {"queue": "q", "kind": "k", "brief": {}, "depends_on": ["there", "there", "absent"]}
    message = "depends_on[2]: the task does not exist: enqueue it first"
    assert refused(harness, "not_found", harness.store.enqueue, spec).detail == message
    refusal = refused(harness, "not_found", harness.store.enqueue_batch, [{**spec, "depends_on": []}, spec])
    assert refusal.detail == f"tasks[1]: {message}"


def test_dependencies_may_be_in_another_queue(harness: StoreHarness) -> None:
    """A task waits for tasks of other queues too, when the key covers them."""
    harness.queue("other")
    first = harness.enqueue("other")
    key = harness.key(queues=["q", "other"])
    task_id = key.enqueue(queue="q", kind="k", brief={}, depends_on=[first])
    assert harness.state(task_id) == "waiting"
    harness.ok(harness.claim("other"))
    assert harness.claim().task_id == task_id


def test_a_delayed_task_is_ready_and_not_claimable(harness: StoreHarness) -> None:
    """A delayed task counts as ready, but cannot be claimed until the exact end of its delay."""
    task_id = harness.enqueue(delay_seconds=2.5)
    task = harness.store.task(task_id)
    assert (task.state, task.not_before) == ("ready", harness.after(2.5))
    assert harness.store.claim_or_wait("q", "w").retry_after_seconds == 3
    assert harness.store.health().queues["q"].oldest_ready_age_seconds is None
    harness.world.pass_seconds(2.499999)
    assert harness.store.claim("q", "w") is None
    harness.world.pass_seconds(0.000001)
    assert harness.claim().task_id == task_id


def test_a_delay_outlasts_the_dependencies(harness: StoreHarness) -> None:
    """A delayed task with dependencies waits for both."""
    harness.enqueue(task_id="first", kind="first")
    harness.enqueue(task_id="late", depends_on=["first"], delay_seconds=5)
    harness.ok(harness.claim())
    assert harness.state("late") == "ready"
    assert harness.store.claim("q", "w") is None
    harness.world.pass_seconds(5)
    assert harness.claim().task_id == "late"


def test_a_delay_may_be_over_before_the_dependencies(harness: StoreHarness) -> None:
    """A dependent whose delay is over starts as soon as its dependencies have ended."""
    harness.enqueue(task_id="first", kind="first")
    harness.enqueue(task_id="late", depends_on=["first"], delay_seconds=5)
    harness.world.pass_seconds(6)
    assert harness.store.claim("q", "w", kinds=["k"]) is None
    harness.ok(harness.claim())
    assert harness.claim().task_id == "late"


@pytest.mark.parametrize("delay", [0, 0.0, -0.0, 1e-9, 0.0000005])
def test_a_delay_below_a_microsecond_is_none(harness: StoreHarness, delay: float) -> None:
    """A delay too short for the clock leaves the task claimable at once."""
    task_id = harness.enqueue(delay_seconds=delay)
    assert harness.claim().task_id == task_id


@pytest.mark.parametrize("effect", ["read", "write-internal"])
def test_plain_keys_enqueue_what_they_hold(harness: StoreHarness, effect: str) -> None:
    """A key without the admin scope can enqueue tasks of the narrow effect classes it holds."""
    key = harness.key(queues=["q"], kinds=["k"], effect_classes=[effect])
    task_id = key.enqueue(queue="q", kind="k", brief={}, effect_class=effect)
    assert harness.store.task(task_id).effect_class == effect


def test_an_admin_key_enqueues_broad_work(harness: StoreHarness) -> None:
    """With the admin scope and the class itself, a key starts work that may write to the repository."""
    key = harness.key(scopes=["admin"], effect_classes=["write-repo"])
    task_id = key.enqueue(queue="q", kind="k", brief={}, effect_class="write-repo")
    assert harness.store.task(task_id).effect_class == "write-repo"


@pytest.mark.parametrize(
    ("given", "kept"),
    [({"b": 1, "a": 2.0}, {"a": 2, "b": 1}), ({"n": -0.0}, {"n": 0}), ({"t": (1,)}, {"t": [1]}), ({}, {})],
)
def test_a_brief_is_kept_in_canonical_form(harness: StoreHarness, given: object, kept: object) -> None:
    """The task and its lease return the brief in canonical form."""
    task_id = harness.enqueue(brief=given)
    assert harness.store.task(task_id).brief == harness.claim().brief == kept


def test_two_briefs_under_one_id_are_rejected(harness: StoreHarness) -> None:
    """A batch that repeats an id with a different brief is rejected with both indexes.

    Otherwise one brief would be lost silently. Briefs are compared in canonical form.
    """
    first, other = ({"queue": "q", "kind": "k", "task_id": "a", "brief": {"n": n}} for n in (1, 2))

    refusal = refused(harness, "invalid_request", harness.store.enqueue_batch, [first, first, other])

    assert refusal.detail == "tasks[2]: task_id: tasks[0] has the same id but a different brief (input)"
    assert harness.store.enqueue_batch([first, {**first, "brief": {"n": 1.0}}]) == ["a", "a"]


def test_the_response_reports_a_different_brief(harness: StoreHarness) -> None:
    """Enqueuing an existing id reports whether the brief differs, also in a batch."""
    harness.enqueue(task_id="a", brief={"n": 1})
    harness.enqueue(task_id="b", brief={"n": 1})
    spec = {"queue": "q", "kind": "k", "brief": {"n": 2}}

    def call(verb: str, **ask: object) -> object:
        return harness.store.door.call(verb, json.dumps(ask).encode())

    assert type(call("enqueue", **spec, task_id="a")) is models.EnqueuedElsewise
    assert type(call("enqueue", **{**spec, "brief": {"n": 1}}, task_id="a")) is models.EnqueuedBefore
    assert type(call("enqueue", **spec)) is models.Enqueued
    batch = call("enqueue_batch", tasks=[spec, {**spec, "task_id": "b"}, {**spec, "task_id": "a"}])
    assert batch.other_briefs == [1, 2]
    assert harness.store.task("a").brief == {"n": 1}
