"""The web UI's queries for parked tasks and for a task's events."""

from __future__ import annotations

from typing import Any

import pytest

import tessera
from tessera.access.grants import OWNER, Caller
from tessera.access.guard import Guarded
from tessera.core import limits
from tessera.core.errors import InvalidState
from tessera.queue import dashboard_queries
from tessera.queue.models import TaskRef
from tests.support.harness import StoreHarness


def query(harness: StoreHarness, verb: Any, ask: Any, caller: Caller = OWNER) -> Any:
    """Run a dashboard query."""
    return harness.store._transport._engine.read(Guarded(verb, None), caller, ask)


def park(harness: StoreHarness, **more: Any) -> str:
    """Create a task and park it as the owner."""
    task_id = harness.store.enqueue(queue="q", kind="k", brief={})
    lease = harness.store.claim("q", worker="w")
    assert lease.task_id == task_id
    harness.store.park(task_id, lease.fencing_token, "why", **more)
    return task_id


def test_the_longest_parked_come_first(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Parks are listed by waiting time, not task age, and the list reports if it was truncated."""
    monkeypatch.setattr(dashboard_queries, "PARKED_SHOWN_MAX", 2)
    first = park(harness)
    harness.world.pass_seconds(1)
    second = park(harness)
    harness.store.resume(first, "go on")
    harness.world.pass_seconds(1)
    lease = harness.store.claim("q", worker="w")
    harness.store.park(first, lease.fencing_token, "again")
    found = query(harness, dashboard_queries.parked, dashboard_queries.AskParked())
    assert ([one.task_id for one in found.tasks], found.more) == ([second, first], False)
    harness.world.pass_seconds(1)
    park(harness)
    found = query(harness, dashboard_queries.parked, dashboard_queries.AskParked())

    assert ([one.task_id for one in found.tasks], found.more) == ([second, first], True)


def test_a_park_whose_time_is_up_is_not_offered(harness: StoreHarness) -> None:
    """A timed-out park is neither listed nor answerable, even before the timeout is processed."""
    task_id = park(harness, resume_within=10)
    harness.world.pass_seconds(9.9)
    assert [
        one.task_id for one in query(harness, dashboard_queries.parked, dashboard_queries.AskParked()).tasks
    ] == [task_id]
    harness.world.pass_seconds(0.1)

    assert query(harness, dashboard_queries.parked, dashboard_queries.AskParked()).tasks == []
    with pytest.raises(InvalidState):
        query(harness, dashboard_queries.parked_task, TaskRef(task_id=task_id))


def paged_events(harness: StoreHarness, task_id: str) -> tuple[list[int], int]:
    """Return all of a task's events, and the number of pages it took to read them."""
    seqs: list[int] = []
    since = None
    stretches = 0
    while True:
        story = query(harness, dashboard_queries.story, dashboard_queries.TaskPageRequest(task_id, since))
        seqs += [one.seq for one in story.events]
        stretches += 1
        if (since := story.next) is None:
            return seqs, stretches


def test_events_continue_after_a_restore(harness: StoreHarness) -> None:
    """Events after the gap that a restore leaves in the sequence numbers are still found."""
    task_id = harness.store.enqueue(queue="q", kind="k", brief={})
    harness.store.claim("q", "w")
    harness.store.close()
    tessera.new_epoch(harness.path, runtime=harness.world.runtime())
    harness.reopened()
    harness.store.claim("q", "w")

    story = query(harness, dashboard_queries.story, dashboard_queries.TaskPageRequest(task_id, None))

    assert [one.type for one in story.events].count("claimed") == 2
    assert story.next is None


@pytest.mark.parametrize(("searched", "shown"), [(500_000, 500), (7, 500), (500_000, 1), (1, 1)])
def test_event_pages_are_complete(
    harness: StoreHarness, monkeypatch: pytest.MonkeyPatch, searched: int, shown: int
) -> None:
    """At any page size, the pages contain each of a task's events once, in order, and no others."""
    monkeypatch.setattr(dashboard_queries, "EVENTS_SEARCHED_MAX", searched)
    monkeypatch.setattr(dashboard_queries, "EVENTS_SHOWN_MAX", shown)
    tasks = [park(harness) for _ in range(5) if harness.world.pass_seconds(1) is None]
    for task_id in reversed(tasks):
        harness.store.resume(task_id, 1)
    lines = harness.store.events(limit=limits.EVENTS_PAGE_MAX)

    for task_id in tasks:
        expected = [one.seq for one in lines if one.task_id == task_id]
        assert len(expected) == 4
        seqs, stretches = paged_events(harness, task_id)
        assert seqs == expected
        assert (stretches > 1) == (searched < 500 or shown < 4)
