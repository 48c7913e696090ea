"""The `park` operation."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tessera.queue.models import Lease
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import dump, refused, refused_after_lapse

DAYS_30 = 30 * 24 * 3_600
REASON_BYTES = 8 << 10
SCHEMA_BYTES = 8 << 10


def test_the_full_response(harness: StoreHarness, lease: Lease) -> None:
    """The lease ends without a failure, and the response shows the task waiting for input."""
    before = harness.store.task("t")
    harness.world.pass_seconds(1)
    view = harness.store.park("t", 1, "waiting for ü", 60)
    assert view == harness.store.task("t")
    assert view == msgspec.structs.replace(
        before,
        state="waiting",
        wait_reason="input",
        parks=1,
        park_reason="waiting for ü",
        parked_by=None,
        resume_at=harness.after(60),
        worker=None,
        claimed_at=None,
        expires_at=None,
        updated_at=harness.now(),
    )
    assert (harness.counts().waiting, harness.counts().leased) == (1, 0)
    assert harness.store.claim("q", "w") is None


def test_an_identical_open_question_becomes_the_parks(harness: StoreHarness, lease: Lease) -> None:
    """A question that differs, or that is already answered, is left alone."""
    store = harness.store
    schema = {"enum": ["yes", "no"]}
    store.answer(store.ask("t", 1, "Which?", answer_schema=schema).question_id, "no")
    store.ask("t", 1, "Another?", answer_schema=schema)
    asked = store.ask("t", 1, "Which?", answer_schema=schema)
    store.park("t", 1, "Which?", input_schema=schema)
    assert [question.park for question in store.questions("t").questions] == [None, None, 1]
    store.answer(asked.question_id, "yes")
    assert [given.input for given in harness.claim().inputs] == ["yes"]


def test_park_event(harness: StoreHarness) -> None:
    """One event names the ended lease, the key and the park's number, but not the reason."""
    key = harness.key()
    task_id = harness.enqueue()
    key.claim("q", "w")
    seq = harness.seq()
    view = key.park(task_id, 1, "a secret reason", input_schema={"type": "string"})
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.worker) == ("parked", "q", task_id, "w")
    assert (line.fencing_token, line.key_id, line.data) == (1, harness.key_id(), {"park": 1})
    assert view.parked_by == harness.key_id()


@pytest.mark.parametrize("waker", ["reap", "claim"])
def test_a_park_whose_time_is_up(harness: StoreHarness, lease: Lease, waker: str) -> None:
    """After exactly `resume_within` seconds, the task becomes ready with a timeout input."""
    harness.store.park("t", 1, "r", 7.5)
    harness.world.pass_seconds(7.499999)
    assert (harness.store.reap(), harness.store.claim("q", "w")) == (0, None)
    harness.world.pass_seconds(0.000001)
    if waker == "reap":
        assert harness.store.reap() == 1
        assert harness.state("t") == "ready"
    again = harness.claim()
    assert (again.fencing_token, again.failures, again.parks) == (2, 0, 1)
    assert [(one.park, one.input, one.resumed_at) for one in again.inputs] == [
        (1, {"timed_out": True}, harness.now())
    ]
    assert harness.story("t") == ["enqueued", "claimed", "parked", "park_expired", "claimed"]
    expired = harness.log(task_id="t")[3]
    assert (expired.key_id, expired.data, expired.fencing_token) == (None, {"park": 1}, 1)
    task = harness.store.task("t")
    assert (task.park_reason, task.parked_by, task.resume_at, task.wait_reason) == (None, None, None, None)


def test_a_park_without_an_end(harness: StoreHarness, lease: Lease) -> None:
    """Without `resume_within`, a park never times out."""
    assert harness.store.park("t", 1, "r").resume_at is None
    harness.world.pass_seconds(DAYS_30 * 2)
    assert (harness.store.reap(), harness.state("t")) == (0, "waiting")


def test_every_park_counts(harness: StoreHarness, lease: Lease) -> None:
    """Each park raises `parks`, and every input so far is on the next lease, in order."""
    for number in (1, 2, 3):
        assert harness.store.park("t", number, f"reason {number}").parks == number
        harness.store.resume("t", {"answer": number})
        lease = harness.claim()
        assert (lease.parks, lease.attempts, lease.failures) == (number, number + 1, 0)
    assert [(one.park, one.input) for one in lease.inputs] == [(n, {"answer": n}) for n in (1, 2, 3)]


def test_a_parent_may_park(harness: StoreHarness, lease: Lease) -> None:
    """A parent can park after its split, and its children stay on every later lease."""
    harness.store.split("t", 1, [{"brief": {}}])
    harness.ok(harness.claim(), 1)
    merge = harness.claim()
    harness.store.park("t", 2, "r")
    harness.store.resume("t", 0)
    assert harness.claim().children == merge.children


@pytest.mark.parametrize("within", [0.000001, 1, DAYS_30])
def test_how_long_a_park_may_be(harness: StoreHarness, lease: Lease, within: float) -> None:
    """`resume_within` can be any positive duration up to 30 days."""
    assert harness.store.park("t", 1, "r", within).resume_at == harness.after(within)


NOT_WITHIN: list[Any] = [0, -1, -0.0, DAYS_30 + 0.001, float("inf"), float("nan"), "60", True]


def test_how_long_a_park_may_not_be(harness: StoreHarness, lease: Lease) -> None:
    """Zero, negative durations and more than 30 days are rejected."""
    for within in NOT_WITHIN:
        refused(harness, "invalid_request", harness.store.park, "t", 1, "r", within)


@pytest.mark.parametrize("character", ["x", "é", "€", "\U0001f600"])
def test_the_size_of_a_reason(harness: StoreHarness, lease: Lease, character: str) -> None:
    """A reason has at most 8 KiB of UTF-8, and may be empty."""
    width = len(character.encode())
    reason = character * (REASON_BYTES // width) + "x" * (REASON_BYTES % width)
    refused(harness, "invalid_request", harness.store.park, "t", 1, reason + "x")
    assert harness.store.park("t", 1, reason).park_reason == reason


def test_invalid_reason(harness: StoreHarness, lease: Lease) -> None:
    """A reason must be valid Unicode text."""
    for reason in [None, 1, ["r"], "\ud800"]:
        refused(harness, "invalid_request", harness.store.park, "t", 1, reason)


def test_an_empty_reason(harness: StoreHarness, lease: Lease) -> None:
    """The reason can be empty."""
    assert harness.store.park("t", 1, "").park_reason == ""


def schema_of(size: int) -> dict[str, Any]:
    """Build a JSON Schema whose canonical text has this many bytes."""
    return {"title": "x" * (size - len('{"title":""}'))}


def test_the_size_of_a_schema(harness: StoreHarness, lease: Lease) -> None:
    """A schema has at most 8 KiB of canonical bytes."""
    beyond = schema_of(SCHEMA_BYTES + 1)
    refused(harness, "invalid_request", harness.store.park, "t", 1, "r", input_schema=beyond)
    harness.store.park("t", 1, "r", input_schema=schema_of(SCHEMA_BYTES))
    assert len(dump(harness.path)["park_schemas"]) == 1


NO_SCHEMAS: list[Any] = [
        [], "string", 1, {"type": "text"}, {"pattern": "("}, {"pattern": "(a)\\1"}, {"$ref": "#"},
        {"properties": {"a": {"$ref": "https://example.com/s"}}}, {"$schema": "https://example.com/s"},
        {"unevaluatedProperties": False}, {"maxLength": -1}, {"multipleOf": 0}, {"n": float("nan")},
    ]  # fmt: skip


def test_invalid_schema(harness: StoreHarness, lease: Lease) -> None:
    """An invalid or overly expensive schema is rejected when the task is parked."""
    for schema in NO_SCHEMAS:
        refused(harness, "invalid_request", harness.store.park, "t", 1, "r", input_schema=schema)


@pytest.mark.parametrize("schema", [True, False, {}])
def test_the_smallest_schemas(harness: StoreHarness, lease: Lease, schema: Any) -> None:
    """Schemas that accept everything or nothing are valid, and null means no schema."""
    harness.store.park("t", 1, "r", input_schema=schema)
    assert len(dump(harness.path)["park_schemas"]) == 1


def test_an_unknown_task(harness: StoreHarness, lease: Lease) -> None:
    """A task that does not exist is not found."""
    refused(harness, "not_found", harness.store.park, "none", 1, "r")


def test_outside_the_grant(harness: StoreHarness, lease: Lease) -> None:
    """Keys for other queues or kinds cannot park the task."""
    refused(harness, "forbidden", harness.key(queues=["other"]).park, "t", 1, "r")
    refused(harness, "forbidden", harness.key(kinds=["x"]).park, "t", 2, "r")


def test_another_keys_lease(harness: StoreHarness, lease: Lease) -> None:
    """Only the claiming key can park the task."""
    refused(harness, "scope_denied", harness.key(scopes=["admin"]).park, "t", 1, "r")


def test_a_lease_that_is_not_live(harness: StoreHarness, lease: Lease) -> None:
    """Guessed, expired and ended leases are rejected, and no schema is stored."""
    schema = {"type": "string"}
    refused(harness, "stale_lease", harness.store.park, "t", 2, "r", input_schema=schema)
    harness.world.pass_seconds(LAPSE)
    refused_after_lapse(harness, "stale_lease", harness.store.park, "t", 1, "r", input_schema=schema)
    harness.claim()
    harness.store.park("t", 2, "r")
    for token in (1, 2, 3):
        refused(harness, "stale_lease", harness.store.park, "t", token, "again", input_schema=schema)
