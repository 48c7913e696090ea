"""Schedules that are processed in one page behave as if they were processed one after the other."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import apsw
from verbs.bench import Bench


def define(bench: Bench, name: str, overlap: str = "wait", **task: Any) -> None:
    """Define a schedule that is due every minute."""
    task = {"queue": "q", "kind": name, "brief": {}, **task}
    bench.store.define_schedule(name, task=task, every_seconds=60, overlap=overlap)


def next_minute(bench: Bench) -> list[tuple[str, str]]:
    """Process the next slots and return the kind and state of every task, oldest first."""
    bench.world.pass_seconds(60)
    bench.store.reap()
    assert bench.store.verify().ok
    return [(task.kind, task.state) for task in bench.store.tasks("q").tasks]


def test_a_faulty_schedule_does_not_affect_its_neighbours(bench: Bench) -> None:
    """One has an unknown time zone and is paused; the task of another is refused and its slot is skipped."""
    for name in "abcde":
        define(bench, name)
    with closing(apsw.Connection(str(bench.path))) as connection:
        connection.execute("update schedules set timezone = 'No/Where' where name = 'b'")
        connection.execute("update schedules set task = '{}' where name = 'd'")
    assert next_minute(bench) == [("a", "ready"), ("c", "ready"), ("e", "ready")]
    assert [schedule.name for schedule in bench.store.schedules() if schedule.paused] == ["b"]
    skipped = [event.data for event in bench.store.events() if event.type == "slots_skipped"]
    assert [(data["schedule"], len(data["slots"])) for data in skipped] == [("b", 0), ("d", 1)]


def test_a_task_that_one_schedule_cancels_does_not_block_another(bench: Bench) -> None:
    """Both schedules refer to the same task, because they shared a unique key."""
    define(bench, "a", "cancel", unique_key="shared")
    define(bench, "b", "wait", unique_key="shared")
    assert next_minute(bench) == [("a", "ready")]
    define(bench, "a", "cancel", unique_key=None)
    define(bench, "b", "wait", unique_key=None)
    assert next_minute(bench) == [("a", "cancelled"), ("a", "ready"), ("b", "ready")]


def test_large_briefs_shorten_the_page(bench: Bench) -> None:
    """Schedules are not lost when only one fits on a page."""
    for name in "abc":
        define(bench, name, brief={"text": "x" * 200_000})
    assert next_minute(bench) == [(name, "ready") for name in "abc"]
    assert bench.world.reached.count("settle_schedule.written") == 3
