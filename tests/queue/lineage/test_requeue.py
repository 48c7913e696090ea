"""The `requeue` operation."""

from __future__ import annotations

import msgspec
import pytest

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused, unchanged


@pytest.fixture
def dead(harness: StoreHarness) -> str:
    """Create a task that is dead after its only attempt."""
    harness.queue("q", max_attempts=1)
    return harness.dead(task_id="gone", kind="sad", brief={"n": 1}, priority=4, effect_class="write-internal")


def test_requeue_creates_a_successor(harness: StoreHarness, dead: str) -> None:
    """The dead task stays dead. Its successor is ready and refers back to it."""
    before = harness.store.task(dead)
    harness.world.pass_seconds(1)
    new = harness.store.requeue(dead)
    assert harness.store.task(dead) == before
    assert harness.store.task(new) == msgspec.structs.replace(
        before,
        task_id=new,
        state="ready",
        attempts=0,
        failures=0,
        fencing_token=0,
        last_error=None,
        created_at=harness.now(),
        updated_at=harness.now(),
        requeued_from=dead,
    )
    lease = harness.claim()
    assert (lease.task_id, lease.brief, lease.fencing_token) == (new, {"n": 1}, 1)


def test_requeue_event(harness: StoreHarness, dead: str) -> None:
    """One event names the new task, the dead one and the key."""
    key = harness.key(scopes=["admin"], effect_classes=["write-internal"])
    seq = harness.seq()
    new = key.requeue(dead)
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.data) == ("requeued", "q", new, {"requeued_from": dead})
    assert (line.worker, line.fencing_token, line.key_id) == (None, None, harness.key_id())


def test_requeuing_twice(harness: StoreHarness, dead: str) -> None:
    """Requeuing returns the unfinished successor's id, and creates a new task only after that one ends."""
    first = harness.store.requeue(dead)
    assert unchanged(harness, harness.store.requeue, dead) == first
    lease = harness.claim()
    assert unchanged(harness, harness.store.requeue, dead) == first
    harness.fail(lease)
    second = harness.store.requeue(dead)
    assert second != first
    assert unchanged(harness, harness.store.requeue, first) == second


@pytest.mark.parametrize("state", ["ready", "leased", "waiting", "done", "cancelled"])
def test_only_the_dead(harness: StoreHarness, state: str) -> None:
    """Only a dead task can be requeued."""
    task_id = harness.enqueue()
    if state != "ready":
        lease = harness.claim()
    if state == "waiting":
        harness.store.park(task_id, 1, "r")
    if state == "done":
        harness.ok(lease)
    if state == "cancelled":
        harness.store.cancel(task_id, "r")
    refused(harness, "invalid_state", harness.store.requeue, task_id)


def test_a_requeued_child_becomes_a_root(harness: StoreHarness) -> None:
    """The successor of a dead child has no parent if the parent is already running again."""
    harness.queue("q", max_attempts=1)
    harness.leased(task_id="p", kind="p")
    harness.store.split("p", 1, [{"brief": {}, "kind": "c", "task_id": "c"}])
    harness.fail(harness.claim(kinds=["c"]))
    harness.claim(kinds=["p"])
    task = harness.store.task(harness.store.requeue("c"))
    assert (task.parent_id, task.depth) == (None, 0)
    assert harness.store.task("p").children == ["c"]


def test_a_damaged_brief(harness: StoreHarness, dead: str) -> None:
    """A task with a corrupt brief cannot be requeued."""
    file = open_sqlite(harness.path)
    file.execute("update briefs set brief = '{}'")
    file.close()
    refused(harness, "invalid_state", harness.store.requeue, dead)


def test_an_unknown_task(harness: StoreHarness, dead: str) -> None:
    """A task that does not exist is not found."""
    refused(harness, "not_found", harness.store.requeue, "none")


def test_malformed_task_id(harness: StoreHarness, dead: str) -> None:
    """A task id is 1 to 128 characters of text."""
    for task_id in ["", "x" * 129, None, 1]:
        refused(harness, "invalid_request", harness.store.requeue, task_id)


def test_what_a_key_needs(harness: StoreHarness, dead: str) -> None:
    """Requeuing needs an admin key for the task's queue, kind and effect class."""
    grant = {"scopes": ["admin"], "effect_classes": ["write-internal"]}
    refused(harness, "scope_denied", harness.key(effect_classes=["write-internal"]).requeue, dead)
    refused(harness, "forbidden", harness.key(**grant, queues=["other"]).requeue, dead)
    refused(harness, "forbidden", harness.key(**grant, kinds=["other"]).requeue, dead)
    refused(harness, "scope_denied", harness.key(scopes=["admin"]).requeue, dead)
    assert harness.key(**grant, queues=["q"], kinds=["sad"]).requeue(dead)
