"""The looks behind the pages, on a scripted world: whose parks are listed, and what a log tells of a task."""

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

VERBS = ()


def look(harness: StoreHarness, verb: Any, ask: Any, caller: Caller = OWNER) -> Any:
    """What a look without a door answers."""
    return harness.store._door._engine.read(Guarded(verb, None), caller, ask)


def park(harness: StoreHarness, **more: Any) -> str:
    """A task that is parked, by the owner."""
    task_id = harness.store.enqueue(queue="q", kind="k", brief={})
    lease = harness.store.claim("q", worker="w")
    assert lease.task_id == task_id
    harness.store.park(task_id, lease.fencing_token, "why", **more)
    return task_id


def test_the_longest_parked_come_first(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Parks are listed by how long they wait, not by the age of their tasks, up to a number, and the list
    says whether there are more.
    """
    monkeypatch.setattr(dashboard_queries, "PARKED_SHOWN_MAX", 2)
    first = park(harness)
    harness.world.pass_seconds(1)
    second = park(harness)
    harness.store.resume(first, "go on")
    harness.world.pass_seconds(1)
    lease = harness.store.claim("q", worker="w")
    harness.store.park(first, lease.fencing_token, "again")
    found = look(harness, dashboard_queries.parked, dashboard_queries.AskParked())
    assert ([one.task_id for one in found.tasks], found.more) == ([second, first], False)
    harness.world.pass_seconds(1)
    park(harness)
    found = look(harness, dashboard_queries.parked, dashboard_queries.AskParked())

    assert ([one.task_id for one in found.tasks], found.more) == ([second, first], True)


def test_a_park_whose_time_is_up_is_not_offered(harness: StoreHarness) -> None:
    """From the instant at which a park's time is up it is not listed, nor shown for an answer, though nobody
    has settled it yet.
    """
    task_id = park(harness, resume_within=10)
    harness.world.pass_seconds(9.9)
    assert [
        one.task_id for one in look(harness, dashboard_queries.parked, dashboard_queries.AskParked()).tasks
    ] == [task_id]
    harness.world.pass_seconds(0.1)

    assert look(harness, dashboard_queries.parked, dashboard_queries.AskParked()).tasks == []
    with pytest.raises(InvalidState):
        look(harness, dashboard_queries.parked_task, TaskRef(task_id=task_id))


def told(harness: StoreHarness, task_id: str) -> tuple[list[int], int]:
    """The lines that a task's stretches tell of, and how many stretches it took."""
    seqs: list[int] = []
    since, stretches = None, 0
    while True:
        story = look(harness, dashboard_queries.story, dashboard_queries.AskStory(task_id, since))
        seqs += [one.seq for one in story.events]
        stretches += 1
        if (since := story.next) is None:
            return seqs, stretches


def test_a_log_is_told_on_after_a_restore(harness: StoreHarness) -> None:
    """A new epoch leaves a gap in the log's numbers; what comes after it is in the same story."""
    task_id = harness.store.enqueue(queue="q", kind="k", brief={})
    harness.store.claim("q", "w")
    harness.store.close()
    tessera.new_epoch(harness.path, runtime=harness.world.runtime())
    harness.reopened()
    harness.store.claim("q", "w")

    story = look(harness, dashboard_queries.story, dashboard_queries.AskStory(task_id, None))

    assert [one.type for one in story.events].count("claimed") == 2
    assert story.next is None


@pytest.mark.parametrize(("searched", "shown"), [(500_000, 500), (7, 500), (500_000, 1), (1, 1)])
def test_a_log_is_told_whole(
    harness: StoreHarness, monkeypatch: pytest.MonkeyPatch, searched: int, shown: int
) -> None:
    """However short the stretches, together they tell every line of a task once and in order, and none of
    another's.
    """
    monkeypatch.setattr(dashboard_queries, "EVENTS_SEARCHED_MAX", searched)
    monkeypatch.setattr(dashboard_queries, "EVENTS_SHOWN_MAX", shown)
    tasks = [park(harness) for _ in range(5) if harness.world.pass_seconds(1) is None]
    for task_id in reversed(tasks):
        harness.store.resume(task_id, 1)
    lines = harness.store.events(limit=limits.EVENTS_PAGE_MAX)

    for task_id in tasks:
        expected = [one.seq for one in lines if one.task_id == task_id]
        assert len(expected) == 4
        seqs, stretches = told(harness, task_id)
        assert seqs == expected
        assert (stretches > 1) == (searched < 500 or shown < 4)


def test_a_family_has_its_bounds(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of many relatives so many are told of, and the story says that it is not the whole family."""
    monkeypatch.setattr(dashboard_queries, "RELATIVES_MAX", 3)
    task_id = harness.store.enqueue(queue="q", kind="k", brief={})
    lease = harness.store.claim("q", worker="w")
    harness.store.split(task_id, lease.fencing_token, [{"brief": {}}] * 3)
    whole = look(harness, dashboard_queries.story, dashboard_queries.AskStory(task_id)).family
    for _ in range(4):
        harness.store.enqueue(queue="q", kind="k", brief={}, depends_on=[task_id])
    cut = look(harness, dashboard_queries.story, dashboard_queries.AskStory(task_id)).family

    assert (len(whole.relatives), whole.whole) == (3, True)
    assert (len(cut.relatives), cut.whole) == (6, False)
