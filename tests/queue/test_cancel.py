"""The `cancel` operation."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused

REASON_BYTES = 8 << 10


def in_state(harness: StoreHarness, state: str) -> str:
    """Create a task in the given unfinished state."""
    if state == "ready":
        return harness.enqueue()
    if state == "delayed":
        return harness.enqueue(delay_seconds=100)
    if state == "parked":
        return harness.parked(resume_within=5).task_id
    lease = harness.leased()
    if state == "split":
        harness.store.split(lease.task_id, 1, [{"brief": {}}])
    if state == "lapsed":
        harness.world.pass_seconds(LAPSE)
    return harness.enqueue(depends_on=[lease.task_id]) if state == "dependent" else lease.task_id


STATES = ["ready", "delayed", "leased", "lapsed", "split", "parked", "dependent"]


@pytest.mark.parametrize("state", STATES)
def test_the_full_response(harness: StoreHarness, state: str) -> None:
    """A task in any unfinished state is cancelled immediately, and the response shows its new state."""
    task_id = in_state(harness, state)
    before = harness.store.task(task_id)
    harness.world.pass_seconds(1)
    view = harness.store.cancel(task_id, "no longer ü")
    assert view == harness.store.task(task_id)
    assert view == msgspec.structs.replace(
        before,
        state="cancelled",
        cancel_reason="no longer ü",
        wait_reason=None,
        park_reason=None,
        parked_by=None,
        resume_at=None,
        worker=None,
        claimed_at=None,
        expires_at=None,
        updated_at=harness.now(),
    )
    harness.world.pass_seconds(1_000)
    harness.store.reap()
    assert harness.state(task_id) == "cancelled"
    assert harness.store.health().queues["q"].expired_leases == 0


@pytest.mark.parametrize("state", ["ready", "leased", "parked"])
def test_cancel_event(harness: StoreHarness, state: str) -> None:
    """One event names the task, the ended lease and the key, but not the reason."""
    task_id = in_state(harness, state)
    key = harness.key()
    seq = harness.seq()
    key.cancel(task_id, "a secret reason")
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.data) == ("cancelled", "q", task_id, None)
    assert line.worker == ("w" if state == "leased" else None)
    assert line.fencing_token == (None if state == "ready" else 1)
    assert line.key_id == harness.key_id()


@pytest.mark.parametrize("end", ["done", "dead", "cancelled"])
def test_what_has_ended(harness: StoreHarness, end: str) -> None:
    """A done, dead or cancelled task cannot be cancelled."""
    harness.queue("q", max_attempts=1)
    lease = harness.leased()
    if end == "done":
        harness.ok(lease)
    elif end == "dead":
        harness.fail(lease)
    else:
        harness.store.cancel(lease.task_id, "first")
    refused(harness, "invalid_state", harness.store.cancel, lease.task_id, "second")


def family(harness: StoreHarness) -> dict[str, str]:
    """Build a root with children in every state and one grandchild. Return their ids by role."""
    harness.queue("other")
    harness.leased(task_id="root")
    kinds = ["done", "leased", "middle", "parked", "ready", "waiting"]
    harness.store.split(
        "root",
        1,
        [
            {
                "brief": {},
                "kind": kind,
                "task_id": kind,
                "priority": 10 - n,
                "queue": "other",
                "after": [4] if kind == "waiting" else [],
            }
            for n, kind in enumerate(kinds)
        ],
    )
    harness.ok(harness.claim("other", kinds=["done"]))
    harness.claim("other", "worker-l", kinds=["leased"])
    harness.claim("other", kinds=["middle"])
    harness.store.split("middle", 1, [{"brief": {}, "task_id": "grandchild", "queue": "q"}])
    harness.claim("q", "worker-g")
    harness.claim("other", kinds=["parked"])
    harness.store.park("parked", 1, "r", 5)
    return {kind: harness.state(kind) for kind in kinds}


def test_everything_under_it(harness: StoreHarness) -> None:
    """Unfinished descendants in every generation, queue and state are cancelled. Finished ones are kept."""
    family(harness)
    key = harness.key()
    harness.world.pass_seconds(1)
    seq = harness.seq()
    key.cancel("root", "all of it")
    lines = harness.log(seq)
    assert [line.task_id for line in lines] == [
        "root",
        "leased",
        "middle",
        "parked",
        "ready",
        "waiting",
        "grandchild",
    ]
    for line in lines:
        task = harness.store.task(str(line.task_id))
        assert (task.state, task.cancel_reason, task.worker) == ("cancelled", "all of it", None)
        assert (task.wait_reason, task.resume_at, task.updated_at) == (None, None, harness.now())
        assert (line.type, line.queue, line.key_id) == ("cancelled", task.queue, harness.key_id())
        assert line.data == (None if line.task_id == "root" else {"under": "root"})
    named = {line.task_id: (line.worker, line.fencing_token) for line in lines}
    assert named["leased"] == ("worker-l", 1)
    assert named["grandchild"] == ("worker-g", 1)
    assert (named["ready"], named["parked"], named["root"]) == ((None, None), (None, 1), (None, 1))
    assert harness.state("done") == "done"
    harness.world.pass_seconds(1_000)
    assert harness.store.reap() == 0


def test_the_holders_of_descendants_learn_of_it(harness: StoreHarness) -> None:
    """A worker's next request is rejected after an ancestor of its task is cancelled."""
    family(harness)
    harness.store.cancel("root", "r")
    refused(harness, "stale_lease", harness.store.heartbeat, "leased", 1)
    refused(harness, "stale_lease", harness.store.submit, "grandchild", 1, None, "i")


def test_cancel_unblocks_waiting_tasks(harness: StoreHarness) -> None:
    """A cancelled task counts as finished for its parent and for all its dependents."""
    family(harness)
    harness.enqueue(task_id="outside", depends_on=["grandchild", "ready", "middle"])
    harness.enqueue(task_id="patient", depends_on=["grandchild", "root"])
    harness.store.cancel("middle", "r")
    assert (harness.store.task("outside").pending_deps, harness.store.task("root").pending_children) == (1, 4)
    harness.store.cancel("root", "r")
    assert (harness.state("outside"), harness.state("patient")) == ("ready", "ready")
    assert harness.story("outside") == ["enqueued", "dependencies_met"]
    lease = harness.claim(kinds=["k"])
    assert {(one.task_id, one.state, one.output) for one in lease.dependencies} == {
        ("grandchild", "cancelled", None),
        ("ready", "cancelled", None),
        ("middle", "cancelled", None),
    }


def test_the_last_child(harness: StoreHarness) -> None:
    """Cancelling the last unfinished child makes the parent ready."""
    harness.leased(task_id="p")
    (child,) = harness.store.split("p", 1, [{"brief": {}}])
    harness.store.cancel(child, "r")
    assert harness.story("p")[-1] == "parent_ready"
    assert [(one.task_id, one.state) for one in harness.claim().children] == [(child, "cancelled")]


def test_dependents_are_not_descendants(harness: StoreHarness) -> None:
    """A task that depends on a cancelled task is unblocked, not cancelled."""
    first = harness.enqueue(kind="first")
    dependent = harness.enqueue(depends_on=[first])
    harness.store.cancel(first, "r")
    assert harness.state(dependent) == "ready"


@pytest.mark.parametrize("character", ["x", "é", "€", "\U0001f600"])
def test_the_size_of_a_reason(harness: StoreHarness, character: str) -> None:
    """A reason has at most 8 KiB of UTF-8, and may be empty."""
    width = len(character.encode())
    reason = character * (REASON_BYTES // width) + "x" * (REASON_BYTES % width)
    task_id = harness.enqueue()
    refused(harness, "invalid_request", harness.store.cancel, task_id, reason + "x")
    assert harness.store.cancel(task_id, reason).cancel_reason == reason
    assert harness.store.cancel(harness.enqueue(), "").cancel_reason == ""


@pytest.mark.parametrize("reason", [None, 1, ["r"], "\ud800"], ids=ascii)
def test_invalid_reason(harness: StoreHarness, reason: Any) -> None:
    """A reason must be valid Unicode text."""
    refused(harness, "invalid_request", harness.store.cancel, harness.enqueue(), reason)


def test_an_unknown_task(harness: StoreHarness) -> None:
    """A task that does not exist is not found."""
    refused(harness, "not_found", harness.store.cancel, "none", "r")


def test_outside_the_grant(harness: StoreHarness) -> None:
    """A key needs the task's queue and its kind."""
    task_id = harness.leased().task_id
    refused(harness, "forbidden", harness.key(queues=["other"], scopes=["admin"]).cancel, task_id, "r")
    refused(harness, "forbidden", harness.key(kinds=["x"]).cancel, task_id, "r")


def test_effect_classes(harness: StoreHarness) -> None:
    """A key needs the task's effect class, but neither the admin scope nor the lease."""
    task_id = harness.leased(effect_class="write-repo").task_id
    refused(harness, "scope_denied", harness.key().cancel, task_id, "r")
    refused(harness, "scope_denied", harness.key(scopes=["admin"]).cancel, task_id, "r")
    assert harness.key(effect_classes=["write-repo"]).cancel(task_id, "r").state == "cancelled"
