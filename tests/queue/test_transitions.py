"""The fields that each transition changes. All other fields must stay the same."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.core.states import CANCELLED, CHILDREN, DEAD, DEPENDENCIES, DONE, INPUT, LEASED, READY, WAITING
from tessera.queue.rows import TaskRow
from tessera.queue.state import transitions
from tests.support.sample_rows import NOW, SECOND, a_leased_task, a_queue, a_task, a_waiting_task, changed
from tests.support.task_samples import sample_facts

TOUCHED = {"revision": 5, "updated_at": NOW}
NO_LEASE = dict.fromkeys(["worker", "key_id", "claim_key", "claimed_at", "expires_at", "hard_expires_at"])


def test_leased() -> None:
    """Leasing increments the token and attempts, sets the deadlines and clears the delay."""
    before = a_task(fencing_token=3, attempts=3, failures=1, not_before=NOW - 1)
    assert changed(before, transitions.leased(before, a_queue(), NOW, "w", "k_1", "i")) == {
        **TOUCHED,
        "state": LEASED,
        "fencing_token": 4,
        "attempts": 4,
        "not_before": None,
        "worker": "w",
        "key_id": "k_1",
        "claim_key": "i",
        "claimed_at": NOW,
        "expires_at": NOW + 180 * SECOND,
        "hard_expires_at": NOW + 600 * SECOND,
    }


def test_leased_by_the_owner() -> None:
    """A claim without a key and without an idempotency key leaves both empty."""
    after = transitions.leased(a_task(), a_queue(), NOW, "w", None, None)
    assert (after.key_id, after.claim_key, after.worker) == (None, None, "w")


def test_extended() -> None:
    """A heartbeat moves the deadline without changing the task's revision."""
    before = a_leased_task()
    assert changed(before, transitions.extended(before, a_queue(), NOW)) == {"expires_at": NOW + 180 * SECOND}
    late = NOW + 580 * SECOND
    assert transitions.extended(before, a_queue(), late).expires_at == before.hard_expires_at


def test_renewed() -> None:
    """A renewal has the next token and a full duration, but does not outlast `cancel_at`."""
    before = a_leased_task()
    later = NOW + 100 * SECOND
    assert changed(before, transitions.renewed(before, a_queue(), later)) == {
        **TOUCHED,
        "updated_at": later,
        "fencing_token": before.fencing_token + 1,
        "expires_at": later + 180 * SECOND,
        "hard_expires_at": later + 600 * SECOND,
    }
    ends = a_leased_task(cancel_at=later + 50 * SECOND)
    assert transitions.renewed(ends, a_queue(), later).hard_expires_at == later + 50 * SECOND


def test_edited() -> None:
    """An edit changes only the given fields, and a new start time also moves a ready task's timer."""
    same = {"queue": 1, "not_before": None, "cancel_at": None}
    assert changed(a_task(), transitions.edited(a_task(), NOW, priority=5, **same)) == {
        "revision": 5,
        "priority": 5,
    }
    later = transitions.edited(a_task(), NOW, priority=0, **{**same, "not_before": NOW + 9})
    assert changed(a_task(), later) == {**TOUCHED, "not_before": NOW + 9, "due": NOW + 9}


def test_won() -> None:
    """A won task is leased for the requested duration, which heartbeats never shorten."""
    before = a_task(fencing_token=3, attempts=3, not_before=NOW - 1, requirement=7)
    after = transitions.won(before, NOW, "agt_a", "k_1", 400)
    assert changed(before, after) == {
        **TOUCHED,
        "state": LEASED,
        "fencing_token": 4,
        "attempts": 4,
        "not_before": None,
        "worker": "agt_a",
        "key_id": "k_1",
        "claimed_at": NOW,
        "expires_at": NOW + 400 * SECOND,
        "hard_expires_at": NOW + 400 * SECOND,
    }
    assert transitions.extended(after, a_queue(), NOW).expires_at == NOW + 400 * SECOND


def test_voided() -> None:
    """A voided contest changes only the task's token."""
    before = a_task(fencing_token=3)
    assert changed(before, transitions.voided(before, NOW)) == {**TOUCHED, "fencing_token": 4}


def test_done() -> None:
    """A successful task is done and has no lease."""
    before = a_leased_task(failures=2, last_error="before")
    assert changed(before, transitions.done(before, NOW)) == {**TOUCHED, **NO_LEASE, "state": DONE}


@pytest.mark.parametrize(("failures", "ceiling"), [(0, 30), (1, 60)])
@pytest.mark.parametrize("u", [0.5, 1.0])
def test_failed_and_tried_again(failures: int, ceiling: int, u: float) -> None:
    """After a failure before the last attempt, the task is ready and due at the end of its backoff."""
    before = a_leased_task(failures=failures)
    start = NOW + int(ceiling * u * SECOND)
    assert changed(before, transitions.failed(before, a_queue(), NOW, u, "why")) == {
        **TOUCHED,
        **NO_LEASE,
        "state": READY,
        "failures": failures + 1,
        "last_error": "why",
        "due": start,
        "not_before": start,
    }


def test_failed_without_a_backoff() -> None:
    """With no backoff the task is claimable at once: nothing is due."""
    before = a_leased_task()
    after = transitions.failed(before, a_queue(backoff_base_seconds=0), NOW, 1.0, None)
    assert (after.state, after.due, after.not_before, after.last_error) == (READY, None, None, None)


@pytest.mark.parametrize(("failures", "attempts"), [(0, 1), (2, 3), (19, 20), (7, 3)])
def test_failed_for_the_last_time(failures: int, attempts: int) -> None:
    """A failure at or beyond `max_attempts` dead-letters the task."""
    before = a_leased_task(failures=failures)
    assert changed(before, transitions.failed(before, a_queue(max_attempts=attempts), NOW, 1.0, "why")) == {
        **TOUCHED,
        **NO_LEASE,
        "state": DEAD,
        "failures": failures + 1,
        "last_error": "why",
    }


@pytest.mark.parametrize(("delay", "start"), [(0, None), (1e-9, None), (1.5, NOW + 1_500_000)])
def test_released(delay: float, start: int | None) -> None:
    """A release counts no failure, and the task starts after its delay."""
    before = a_leased_task(failures=1, last_error="before", due=None, not_before=None)
    delayed = {} if start is None else {"due": start, "not_before": start}
    assert changed(before, transitions.released(before, NOW, delay)) == {
        **TOUCHED,
        **NO_LEASE,
        "state": READY,
        **delayed,
    }


def test_delayed() -> None:
    """A ready task stays ready, with no attempt or failure counted."""
    before = transitions.released(a_leased_task(due=None, not_before=None), NOW - SECOND, 0)
    start = NOW + 60 * SECOND
    assert changed(before, transitions.delayed(before, NOW, 60)).items() >= {
        ("due", start),
        ("not_before", start),
    }
    assert changed(before, transitions.delayed(before, NOW, 60)).keys() <= {*TOUCHED, "due", "not_before"}


@pytest.mark.parametrize(("within", "due"), [(None, {}), (60, {"due": NOW + 60 * SECOND})])
def test_parked(within: float | None, due: dict[str, int]) -> None:
    """A park increments `parks` and records its reason, key and timeout, with no failure counted."""
    before = a_leased_task(parks=2)
    assert changed(before, transitions.parked(before, NOW, "why", "k_1", within)) == {
        **TOUCHED,
        **NO_LEASE,
        **due,
        "state": WAITING,
        "wait_reason": INPUT,
        "parks": 3,
        "park_reason": "why",
        "parked_by": "k_1",
    }


def test_split() -> None:
    """A split waits for the new children and adds them to the total."""
    before = a_leased_task(children=2)
    assert changed(before, transitions.split(before, NOW, 3)) == {
        **TOUCHED,
        **NO_LEASE,
        "state": WAITING,
        "wait_reason": CHILDREN,
        "pending_children": 3,
        "children": 5,
    }


WAITS = [
    (dict(wait_reason=CHILDREN, pending_children=3), (1, 0), dict(pending_children=2)),
    (dict(wait_reason=DEPENDENCIES, pending_deps=3), (0, 2), dict(pending_deps=1)),
    (dict(wait_reason=CHILDREN, pending_children=3), (3, 0), None),
    (dict(wait_reason=DEPENDENCIES, pending_deps=1), (0, 1), None),
]


@pytest.mark.parametrize(("waiting", "ended", "left"), WAITS)
def test_resolved(waiting: dict[str, int], ended: tuple[int, int], left: dict[str, int] | None) -> None:
    """Each finished prerequisite decrements a count, and the last one makes the task ready."""
    before = a_waiting_task(**waiting)
    after = transitions.resolved(before, NOW, *ended)
    if left is not None:
        assert changed(before, after) == {**TOUCHED, **left}
    else:
        pending = "pending_children" if "pending_children" in waiting else "pending_deps"
        assert changed(before, after) == {**TOUCHED, "state": READY, "wait_reason": None, pending: 0}


@pytest.mark.parametrize(("reason", "then"), [(DEPENDENCIES, CHILDREN), (INPUT, INPUT)])
def test_held_back(reason: int, then: int) -> None:
    """A waiting task also waits for a requeued child; a parked one stays parked."""
    before = a_waiting_task(wait_reason=reason, pending_deps=1)
    after = transitions.held_back(before, 1, 2)
    assert (after.state, after.wait_reason, after.updated_at) == (before.state, then, before.updated_at)
    assert (after.pending_children, after.pending_deps, after.revision) == (1, 3, before.revision + 1)


@pytest.mark.parametrize(
    ("not_before", "due"), [(None, None), (NOW - 1, None), (NOW, None), (NOW + 1, NOW + 1)]
)
def test_started(not_before: int | None, due: int | None) -> None:
    """A resumed task becomes ready, but still waits for a remaining delay."""
    before = a_waiting_task(
        wait_reason=INPUT, park_reason="why", parked_by="k_1", due=NOW - 5, not_before=not_before
    )
    assert changed(before, transitions.started(before, NOW)) == {
        **TOUCHED,
        "state": READY,
        "wait_reason": None,
        "park_reason": None,
        "parked_by": None,
        "due": due,
    }


ENDING: list[tuple[TaskRow, dict[str, Any]]] = [
    (a_task(due=NOW + 5, not_before=NOW + 5), {"due": None}),
    (a_leased_task(), NO_LEASE),
    (
        a_waiting_task(wait_reason=INPUT, park_reason="why", parked_by="k_1", due=NOW + 5),
        {"wait_reason": None, "park_reason": None, "parked_by": None, "due": None},
    ),
    (a_waiting_task(wait_reason=CHILDREN, pending_children=2), {"wait_reason": None}),
]


@pytest.mark.parametrize(("before", "cleared"), ENDING)
def test_cancelled(before: TaskRow, cleared: dict[str, Any]) -> None:
    """A cancelled task has no lease, wait reason or timer, and keeps its counters."""
    assert changed(before, transitions.cancelled(before, NOW, "no more")) == {
        **TOUCHED,
        **cleared,
        "state": CANCELLED,
        "cancel_reason": "no more",
    }


def test_dismissed() -> None:
    """A dismissed task stays dead and records the reason. The dismissal can be undone."""
    before = a_task(state=DEAD)
    after = transitions.dismissed(before, "known")
    assert changed(before, after) == {"revision": before.revision + 1, "cancel_reason": "known"}
    assert transitions.dismissed(after, None).cancel_reason is None


def test_unrunnable() -> None:
    """A task with a corrupt brief is dead-lettered with no failure counted."""
    before = a_task(failures=1)
    assert changed(before, transitions.unrunnable(before, NOW, "damaged")) == {
        **TOUCHED,
        "state": DEAD,
        "last_error": "damaged",
    }


@pytest.mark.parametrize(
    ("given", "state", "reason", "due"),
    [
        ({}, READY, None, None),
        ({"not_before": NOW + 5}, READY, None, NOW + 5),
        ({"depends_on": ("a", "b"), "pending_deps": 2}, WAITING, DEPENDENCIES, None),
        ({"depends_on": ("a", "b"), "pending_deps": 1, "not_before": NOW + 5}, WAITING, DEPENDENCIES, None),
        ({"depends_on": ("a", "b"), "pending_deps": 0}, READY, None, None),
    ],
)
def test_a_new_task(given: dict[str, Any], state: int, reason: int | None, due: int | None) -> None:
    """A task begins ready or waiting by what it depends on, and is due by its delay only once it is ready."""
    task = transitions.NewTask(
        **{
            **dict(task_id="t", queue=1, kind="k", effect=0, brief="{}", sha256="", title="", now=NOW),
            **sample_facts(),
            **given,
        }
    )
    assert (task.state, task.wait_reason, task.due) == (state, reason, due)
    assert task.dependencies == len(given.get("depends_on", ()))


def test_recounted() -> None:
    """Only the counts change. The transition that follows sets the revision."""
    before = a_leased_task(children=2, pending_children=2, failures=1)
    after = transitions.recounted(before, 3, 1, 2, resets=True)
    assert changed(before, after) == {"children": 5, "pending_children": 4, "parks": 2, "failures": 0}


def test_revised() -> None:
    """Only the revision changes."""
    assert changed(a_task(), transitions.revised(a_task())) == {"revision": 5}


def test_suspended() -> None:
    """A task that waits for children can also have a timer."""
    after = transitions.suspended(a_leased_task(), NOW, 1)
    waits = {"state": WAITING, "wait_reason": CHILDREN, "due": NOW + SECOND}
    assert changed(a_leased_task(), after) == TOUCHED | NO_LEASE | waits


def test_woken() -> None:
    """A task wakes although it has unfinished children."""
    before = a_waiting_task(wait_reason=CHILDREN, pending_children=1)
    assert changed(before, transitions.woken(before, NOW)) == TOUCHED | {"state": READY, "wait_reason": None}


def test_waiting_again() -> None:
    """A ready task loses its timer while it waits for a retry."""
    before = a_waiting_task(state=READY, wait_reason=None, pending_children=0, pending_deps=1, due=NOW + 1)
    after = transitions.waiting_again(before, NOW)
    assert (after.state, after.wait_reason, after.due) == (WAITING, DEPENDENCIES, None)


def test_every_move_is_tested() -> None:
    """Every transition function has a test here."""
    public = {
        name
        for name, one in vars(transitions).items()
        if callable(one) and one.__module__ == transitions.__name__
    }
    tested = {name.removeprefix("test_") for name in globals() if name.startswith("test_")}
    # These compute times, and are tested in `test_lease_deadlines.py` and `test_retry_delay.py`.
    public -= {"lease_deadlines", "expiry_after_heartbeat", "backoff_seconds", "backoff_us"}
    assert {name for name in public if not name.startswith("_") and name != "NewTask"} <= tested | {"failed"}


def test_handed_on() -> None:
    """A task that is handed on starts afresh, but still waits for its dependencies."""
    failed = a_task(failures=2, last_error="no", due=NOW + 1, not_before=NOW + 1)
    after = transitions.handed_on(failed, NOW, ends_park=False, voids=True)
    assert (after.failures, after.last_error, after.due, after.not_before) == (0, None, None, None)
    assert after.fencing_token == failed.fencing_token + 1
    parked = a_task(state=WAITING, wait_reason=INPUT, pending_deps=1)
    assert transitions.handed_on(parked, NOW, ends_park=True, voids=False).wait_reason == DEPENDENCIES
