"""The `resume` operation."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import dump, refused, refused_after_lapse

MIB = 1 << 20


def test_the_full_response(harness: StoreHarness) -> None:
    """The park ends, and the response shows the task as ready."""
    parked = harness.parked(resume_within=60)
    harness.world.pass_seconds(1)
    view = harness.store.resume(parked.task_id, {"yes": True})
    assert view == harness.store.task(parked.task_id)
    assert view == msgspec.structs.replace(
        parked, state="ready", wait_reason=None, park_reason=None, resume_at=None, updated_at=harness.now()
    )
    assert (harness.counts().ready, harness.counts().waiting) == (1, 0)
    lease = harness.claim()
    assert [(one.park, one.input, one.resumed_at) for one in lease.inputs] == [
        (1, {"yes": True}, view.updated_at)
    ]
    assert (lease.fencing_token, lease.attempts, lease.failures, lease.parks) == (2, 2, 0, 1)


def test_resume_event(harness: StoreHarness) -> None:
    """One event names the task, the park and the key that resumed, and holds no input."""
    parked = harness.parked()
    key = harness.key()
    seq = harness.seq()
    key.resume(parked.task_id, {"secret": 1})
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.data) == ("resumed", "q", parked.task_id, {"park": 1})
    assert (line.worker, line.fencing_token, line.key_id) == (None, 1, harness.key_id())
    assert dump(harness.path)["task_inputs"][0][3] == harness.key_id()


@pytest.mark.parametrize("given", [None, False, 0, "", [], {}, "é\x00", {"n": 1.0}, [None, [{}]]], ids=ascii)
def test_any_json_is_an_input(harness: StoreHarness, given: Any) -> None:
    """Null, empty and false inputs are inputs, kept exactly."""
    harness.store.resume(harness.parked().task_id, given)
    assert [one.input for one in harness.claim().inputs] == [given]


def test_a_resume_may_name_the_park(harness: StoreHarness) -> None:
    """A resume for any park but the current one is rejected and stores nothing."""
    task_id = harness.parked().task_id
    for park in (2, 9):
        refused(harness, "invalid_state", harness.store.resume, task_id, "early", park)
    harness.store.resume(task_id, "first", 1)
    harness.store.park(task_id, harness.claim().fencing_token, "again")
    for park in (1, 3):
        refused(harness, "invalid_state", harness.store.resume, task_id, "late", park)
    harness.store.resume(task_id, "second", 2)
    assert [one.input for one in harness.claim().inputs] == ["first", "second"]


@pytest.mark.parametrize("park", [0, -1, 1.5, "1", True, 2**53])
def test_invalid_park(harness: StoreHarness, park: Any) -> None:
    """A park's number is an integer from 1 to 2^53 - 1."""
    refused(harness, "invalid_request", harness.store.resume, harness.parked().task_id, 1, park)


def test_only_parked_tasks(harness: StoreHarness) -> None:
    """A task that is not parked is rejected, and the error says if it was already resumed."""
    harness.queue("q", max_attempts=1)
    harness.enqueue(task_id="ready", delay_seconds=100)
    harness.enqueue(task_id="dependent", depends_on=["ready"])
    harness.ok(harness.leased(task_id="done"))
    harness.dead(task_id="dead")
    harness.store.cancel(harness.enqueue(task_id="cancelled"), "r")
    split = harness.leased(task_id="parent")
    harness.store.split("parent", split.fencing_token, [{"brief": {}, "task_id": "leased"}])
    harness.claim()
    for task_id in ("ready", "dependent", "done", "dead", "cancelled", "parent", "leased"):
        error = refused(harness, "invalid_state", harness.store.resume, task_id, 1)
        has_ended = task_id in ("done", "dead", "cancelled")
        advice = f": it has ended ({task_id.replace('dead', 'failed')})" if has_ended else " yet: try again"
        assert error.detail.startswith(f"the task is not waiting for an answer{advice}")
    resumed = harness.parked().task_id
    harness.store.resume(resumed, 1)
    error = refused(harness, "invalid_state", harness.store.resume, resumed, 2)
    assert error.detail == "the task is not waiting for an answer: it was already resumed"


def test_a_park_whose_time_is_up(harness: StoreHarness) -> None:
    """At its deadline, a park times out and a resume is too late."""
    task_id = harness.parked(resume_within=5).task_id
    early = harness.parked(resume_within=5).task_id
    harness.world.pass_seconds(4.999999)
    harness.store.resume(early, "in time")
    harness.world.pass_seconds(0.000001)
    refused_after_lapse(harness, "invalid_state", harness.store.resume, task_id, "late")
    assert [one.input for one in harness.claim().inputs] == [{"timed_out": True}]
    assert [one.input for one in harness.claim().inputs] == ["in time"]


def test_the_key_that_parked_may_not_resume(harness: StoreHarness) -> None:
    """The key that parked a task cannot resume it, unless it is an admin key or the owner."""
    worker = harness.key()
    other = harness.key()
    admin = harness.key(scopes=["admin"])
    for who, answers in ((worker, other), (admin, admin), (harness.store, harness.store)):
        task_id = harness.enqueue()
        lease = who.claim("q", "w")
        assert lease is not None
        who.park(task_id, lease.fencing_token, "r")
        if who is worker:
            refused(harness, "forbidden", worker.resume, task_id, 1)
        assert answers.resume(task_id, 1).state == "ready"
        harness.claim()


def test_only_the_latest_parker_is_barred(harness: StoreHarness) -> None:
    """Only the key of the latest park is barred, so an earlier one can resume the task."""
    first = harness.key()
    second = harness.key()
    task_id = harness.enqueue()
    for key in (first, second):
        lease = key.claim("q", "w")
        assert lease is not None
        key.park(task_id, lease.fencing_token, "r")
        if key is first:
            second.resume(task_id, 1)
    refused(harness, "forbidden", second.resume, task_id, 2)
    first.resume(task_id, 2)


def test_outside_the_grant(harness: StoreHarness) -> None:
    """A key needs the task's queue and its kind."""
    task_id = harness.parked().task_id
    refused(harness, "forbidden", harness.key(queues=["other"]).resume, task_id, 1)
    refused(harness, "forbidden", harness.key(kinds=["x"], scopes=["admin"]).resume, task_id, 1)


def test_effect_classes_and_admin(harness: StoreHarness) -> None:
    """Resuming starts work again: it needs the effect class, and for broad ones the admin scope too."""
    narrow = harness.parked(effect_class="write-internal").task_id
    broad = harness.parked(effect_class="write-repo").task_id
    writer = harness.key(effect_classes=["read", "write-internal", "write-repo"])
    refused(harness, "scope_denied", harness.key().resume, narrow, 1)
    refused(harness, "scope_denied", harness.key(scopes=["admin"]).resume, narrow, 1)
    refused(harness, "scope_denied", writer.resume, broad, 1)
    assert writer.resume(narrow, 1).state == "ready"
    admin = harness.key(effect_classes=["write-repo"], scopes=["admin"])
    assert admin.resume(broad, 1).state == "ready"


@pytest.mark.parametrize("character", ["x", "é", "€", "\U0001f600"])
def test_the_size_of_an_input(harness: StoreHarness, character: str) -> None:
    """An input has at most 1 MiB of canonical bytes, quotes included."""
    width = len(character.encode())
    text = character * ((MIB - 2) // width) + "x" * ((MIB - 2) % width)
    task_id = harness.parked().task_id
    refusal = refused(harness, "invalid_request", harness.store.resume, task_id, text + "x")
    assert refusal.detail.startswith("input")
    harness.store.resume(task_id, text)
    assert harness.claim().inputs[0].input == text


@pytest.mark.parametrize("given", [float("nan"), 2**53, "\ud800", b"x"], ids=ascii)
def test_an_input_that_json_cannot_represent(harness: StoreHarness, given: Any) -> None:
    """Values that JavaScript cannot represent exactly are rejected with their path."""
    task_id = harness.parked().task_id
    refusal = refused(harness, "invalid_request", harness.store.resume, task_id, {"a": [given]})
    assert refusal.detail.startswith("input.a[0]")


def test_an_input_that_the_schema_rejects(harness: StoreHarness) -> None:
    """An input that fails the park's schema is rejected with its path, without echoing any value."""
    schema = {
        "type": "object",
        "required": ["go"],
        "additionalProperties": False,
        "properties": {"go": {"type": "boolean"}, "items": {"items": {"maxLength": 3}}},
    }
    task_id = harness.parked(input_schema=schema).task_id
    for bad, path in (
        ("hush-hush", "input"),
        ({}, "input"),
        ({"go": "hush-hush"}, "input.go"),
        ({"go": True, "items": ["a", "hush-hush"]}, "input.items[1]"),
        ({"go": True, "more": 1}, "input"),
    ):
        refusal = refused(harness, "invalid_request", harness.store.resume, task_id, bad)
        assert refusal.detail.startswith(path + ":")
        assert "hush-hush" not in refusal.detail
    assert harness.store.resume(task_id, {"go": False}).state == "ready"


def test_a_schema_is_for_one_park(harness: StoreHarness) -> None:
    """A schema does not carry over to the next park."""
    task_id = harness.parked(input_schema={"type": "string"}).task_id
    harness.store.resume(task_id, "text")
    harness.store.park(task_id, harness.claim().fencing_token, "anything")
    harness.store.resume(task_id, 5)


def test_a_schema_that_allows_nothing(harness: StoreHarness) -> None:
    """A park whose schema accepts nothing still times out."""
    task_id = harness.parked(input_schema=False, resume_within=5).task_id
    refused(harness, "invalid_request", harness.store.resume, task_id, {})
    harness.world.pass_seconds(5)
    assert harness.claim().inputs[0].input == {"timed_out": True}


def test_an_unknown_task(harness: StoreHarness) -> None:
    """A task that does not exist is not found."""
    refused(harness, "not_found", harness.store.resume, "none", 1)


def test_a_resumed_task_may_lapse_like_any(harness: StoreHarness) -> None:
    """A lease after a resume expires and fails as usual, and the input is kept for the next lease."""
    task_id = harness.parked().task_id
    harness.store.resume(task_id, "kept")
    harness.claim()
    harness.world.pass_seconds(LAPSE)
    again = harness.claim()
    assert (again.failures, [one.input for one in again.inputs]) == (1, ["kept"])
