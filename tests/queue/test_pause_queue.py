"""The `pause_queue`, `resume_queue` and `queues` operations."""

from __future__ import annotations

import pytest

from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, unchanged


def test_a_paused_queue_gives_no_leases(harness: StoreHarness) -> None:
    """No filter can claim from a paused queue. After a resume, claims continue in order."""
    task_id = harness.enqueue()
    assert harness.store.pause_queue("q").paused is True
    for filters in ({}, {"kinds": ["k"]}, {"effect_classes": ["read"]}, {"idempotency_key": "i"}):
        assert harness.store.claim("q", "w", **filters) is None
    assert harness.store.claim_or_wait("q", "w").retry_after_seconds == 30
    assert harness.store.resume_queue("q").paused is False
    assert harness.claim().task_id == task_id


def test_all_else_works_in_a_paused_queue(harness: StoreHarness) -> None:
    """Heartbeats, submits, splits, parks, releases, enqueues and timers all work in a paused queue."""
    leases = [harness.leased() for _ in range(6)]
    harness.store.pause_queue("q")
    at = [(lease.task_id, lease.fencing_token) for lease in leases]
    harness.store.heartbeat(*at[0])
    harness.store.submit(*at[0], None, "done")
    harness.store.split(*at[1], [{"brief": {}}])
    harness.store.park(*at[2], "r")
    harness.store.resume(at[2][0], 1)
    harness.store.release(*at[3])
    harness.store.cancel(at[4][0], "r")
    harness.enqueue()
    harness.world.pass_seconds(LAPSE)
    assert harness.store.claim("q", "w") is None
    assert harness.store.task(at[5][0]).last_error == "lease lapsed"
    assert [harness.state(task_id) for task_id, _ in at] == [
        "done",
        "waiting",
        "ready",
        "ready",
        "cancelled",
        "ready",
    ]


def test_the_same_claim_still_gets_its_lease(harness: StoreHarness) -> None:
    """A repeated claim returns its live lease even if the queue is paused."""
    harness.enqueue()
    lease = harness.claim(idempotency_key="i")
    harness.store.pause_queue("q")
    assert unchanged(harness, harness.store.claim, "q", "w", idempotency_key="i") == lease


@pytest.mark.parametrize(
    ("verb", "event"), [("pause_queue", "queue_paused"), ("resume_queue", "queue_resumed")]
)
def test_pausing_logs_one_event(harness: StoreHarness, verb: str, event: str) -> None:
    """A change logs one event with the queue and key. Repeating it changes and logs nothing."""
    if verb == "resume_queue":
        harness.store.pause_queue("q")
    key = harness.key(scopes=["admin"], queues=["q"])
    seq = harness.seq()
    first = getattr(key, verb)("q")
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.data) == (event, "q", None, None)
    assert (line.key_id, line.worker, line.fencing_token) == (harness.key_id(), None, None)
    assert unchanged(harness, getattr(key, verb), "q") == first


def test_pausing_is_for_admin_keys_of_the_queue(harness: StoreHarness) -> None:
    """Neither a key without the admin scope nor an admin key of other queues pauses or resumes one."""
    plain = harness.key()
    other = harness.key(scopes=["admin"], queues=["other"])
    refused(harness, "scope_denied", plain.pause_queue, "q")
    refused(harness, "scope_denied", plain.resume_queue, "q")
    refused(harness, "forbidden", other.pause_queue, "q")
    refused(harness, "forbidden", other.resume_queue, "q")


def test_an_unknown_queue_is_not_made(harness: StoreHarness) -> None:
    """Pausing and resuming need a queue that exists, also for a key that would not cover it."""
    refused(harness, "not_found", harness.store.pause_queue, "none")
    refused(harness, "not_found", harness.store.resume_queue, "none")
    refused(harness, "not_found", harness.key(scopes=["admin"], queues=["q"]).pause_queue, "none")


def test_malformed_queue_name(harness: StoreHarness) -> None:
    """A malformed name is refused before anything is looked up."""
    for name in ["", "Q", "q\n", "q ", 1, None]:
        refused(harness, "invalid_request", harness.store.pause_queue, name)
        refused(harness, "invalid_request", harness.store.resume_queue, name)


def test_the_list_shows_every_setting(harness: StoreHarness) -> None:
    """The list shows the same settings that defining and pausing returned."""
    defined = harness.store.define_queue("a", weight=5, max_attempts=2)
    paused = harness.store.pause_queue("q")
    assert harness.store.queues() == [defined, paused]
    assert harness.key(queues=["a"]).queues() == [defined, paused]
