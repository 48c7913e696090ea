"""Schedules that are processed in one page behave as if they were processed one after the other."""

from __future__ import annotations

from contextlib import closing
from typing import Any

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite


def define(harness: StoreHarness, name: str, overlap: str = "wait", **task: Any) -> None:
    """Define a schedule that is due every minute."""
    task = {"queue": "q", "kind": name, "brief": {}, **task}
    harness.store.define_schedule(name, task=task, every_seconds=60, overlap=overlap)


def next_minute(harness: StoreHarness) -> list[tuple[str, str]]:
    """Process the next slots and return the kind and state of every task, oldest first."""
    harness.world.pass_seconds(60)
    harness.store.reap()
    assert harness.store.verify().ok
    return [(task.kind, task.state) for task in harness.store.tasks("q").tasks]


def test_a_faulty_schedule_does_not_affect_its_neighbours(harness: StoreHarness) -> None:
    """One schedule has an unknown time zone and is paused. Another's task is rejected and its slot
    skipped.
    """
    for name in "abcde":
        define(harness, name)
    with closing(open_sqlite(harness.path)) as connection:
        connection.execute("update schedules set timezone = 'No/Where' where name = 'b'")
        connection.execute("update schedules set task = '{}' where name = 'd'")
    assert next_minute(harness) == [("a", "ready"), ("c", "ready"), ("e", "ready")]
    assert [schedule.name for schedule in harness.store.schedules() if schedule.paused] == ["b"]
    skipped = [event.data for event in harness.store.events() if event.type == "slots_skipped"]
    assert [(data["schedule"], len(data["slots"])) for data in skipped] == [("b", 0), ("d", 1)]


def test_a_task_that_one_schedule_cancels_does_not_block_another(harness: StoreHarness) -> None:
    """Both schedules refer to the same task, because they shared a unique key."""
    define(harness, "a", "cancel", unique_key="shared")
    define(harness, "b", "wait", unique_key="shared")
    assert next_minute(harness) == [("a", "ready")]
    define(harness, "a", "cancel", unique_key=None)
    define(harness, "b", "wait", unique_key=None)
    assert next_minute(harness) == [("a", "cancelled"), ("a", "ready"), ("b", "ready")]


def test_large_briefs_shorten_the_page(harness: StoreHarness) -> None:
    """Schedules are not lost when only one fits on a page."""
    for name in "abc":
        define(harness, name, brief={"text": "x" * 200_000})
    assert next_minute(harness) == [(name, "ready") for name in "abc"]
    assert harness.world.reached.count("settle_schedule.written") == 3
