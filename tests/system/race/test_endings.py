"""Races between operations that end the same task or wait: one wins, and the other gets an error."""

from __future__ import annotations

import time
from collections import Counter
from pathlib import Path

import pytest

import tessera
from tessera.core.limits import SECOND_US
from tessera.testing import World
from tests.system.crash.invariants import assert_consistent
from tests.system.race.concurrency import (
    events_of_type,
    fill,
    processes,
    rounds,
    run_concurrently,
    run_in_threads,
)

pytestmark = pytest.mark.costly


def test_cancel_or_submit(handles: list[tessera.Tessera]) -> None:
    """When a cancel races with a submit, the task is either done or cancelled, and the loser gets an
    error.
    """
    ends = Counter()

    def race(number: int) -> None:
        task_id = handles[0].enqueue(queue="q", kind="k", brief={})
        handles[0].claim("q", "w")
        first, second = _handle_pair(handles, number)
        cancelled, submitted = run_concurrently(
            [
                lambda: first.cancel(task_id, "no more").state,
                lambda: second.submit(task_id, 1, {}, task_id).state,
            ]
        )
        state = handles[1].task(task_id).state
        assert (cancelled, submitted, state) in {
            ("cancelled", "stale_lease", "cancelled"),
            ("invalid_state", "done", "done"),
        }
        assert len(handles[1].results(task_id)) == (state == "done")
        ends[state] += 1

    for number in rounds(60):
        race(number)
    assert len(events_of_type(handles[0], "cancelled")) == ends["cancelled"]
    assert len(events_of_type(handles[0], "submitted")) == ends["done"]


def test_cancel_or_split(handles: list[tessera.Tessera]) -> None:
    """When a cancel races with a split, no unfinished child remains."""

    def race(number: int) -> None:
        task_id = handles[0].enqueue(queue="q", kind="k", brief={})
        handles[0].claim("q", "w")
        first, second = _handle_pair(handles, number)
        children = [{"brief": {}}, {"brief": {}, "after": [0]}]
        cancelled, split = run_concurrently(
            [lambda: first.cancel(task_id, "no more").state, lambda: len(second.split(task_id, 1, children))]
        )
        assert (cancelled, split) in {("cancelled", 2), ("cancelled", "stale_lease")}
        counts = handles[1].counts().queues["q"]
        assert (counts.ready, counts.leased, counts.waiting) == (0, 0, 0)

    for number in rounds(40):
        race(number)


def test_siblings_ending_concurrently_wake_parent_once(handles: list[tessera.Tessera]) -> None:
    """Children that are completed or cancelled concurrently make their parent ready exactly once."""

    def race(number: int) -> None:
        parent = handles[0].enqueue(queue="q", kind="k", brief={})
        handles[0].claim("q", "w")
        children = handles[0].split(parent, 1, [{"brief": {}} for _ in range(8)])
        for _ in children[:6]:
            handles[0].claim("q", "w")

        def end(n: int) -> str:
            task_id = children[n]
            store = handles[n % 2]
            if n < 4:
                return store.submit(task_id, 1, {"from": task_id}, task_id).state
            return store.cancel(task_id, "no more").state

        states = ["done"] * 4 + ["cancelled"] * 4
        assert run_in_threads(8, end) == states
        assert len(events_of_type(handles[1], "parent_ready")) == number + 1
        merge = handles[1].claim("q", "w")
        assert merge.task_id == parent
        assert [child.state for child in merge.children] == states
        handles[1].submit(parent, merge.fencing_token, {}, parent)

    for number in rounds(15):
        race(number)


def test_one_of_many_resumes(handles: list[tessera.Tessera]) -> None:
    """Of 16 concurrent resumes of a parked task, one succeeds and the others get `invalid_state`."""

    def race(number: int) -> None:
        task_id = handles[0].enqueue(queue="q", kind="k", brief={})
        handles[0].claim("q", "w")
        handles[0].park(task_id, 1, "which?")
        responses = run_in_threads(16, lambda n: (n, handles[n % 2].resume(task_id, n).state))
        (winner,) = [response[0] for response in responses if response != "invalid_state"]
        assert len(events_of_type(handles[1], "resumed")) == number + 1
        lease = handles[1].claim("q", "w")
        assert [(first.park, first.input) for first in lease.inputs] == [(1, winner)]
        handles[1].submit(task_id, lease.fencing_token, {}, task_id)

    for number in rounds(20):
        race(number)


def test_resume_or_time_out(scripted: list[tessera.Tessera], world: World) -> None:
    """When a resume races with the park's timeout, exactly one of the two inputs is stored."""

    def race(number: int) -> None:
        task_id = scripted[0].enqueue(queue="q", kind="k", brief={})
        scripted[0].claim("q", "w")
        scripted[0].park(task_id, 1, "which?", 5)
        world.pass_seconds(4.999)
        first, second = _handle_pair(scripted, number)
        actions = {
            "clock": lambda: world.pass_seconds(0.001),
            "resume": lambda: first.resume(task_id, "an answer").state,
            "reap": second.reap,
            "claim": lambda: second.claim("q", "w"),
        }
        order = list(actions)[number % 4 :] + list(actions)[: number % 4]
        responses = dict(zip(order, run_concurrently([actions[name] for name in order]), strict=True))
        if responses["claim"] is None:
            scripted[1].claim("q", "w")
        held = scripted[0].task(task_id)
        assert (held.state, held.fencing_token) == ("leased", 2)
        scripted[0].release(task_id, 2)
        lease = scripted[0].claim("q", "w")
        expected = {"timed_out": True} if responses["resume"] == "invalid_state" else "an answer"
        assert [(first.park, first.input) for first in lease.inputs] == [(1, expected)]
        scripted[0].submit(task_id, 3, {}, task_id)

    for number in rounds(60):
        race(number)
    woken = [event.task_id for event in events_of_type(scripted[0], "resumed", "park_expired")]
    assert len(woken) == len(set(woken)) == len(rounds(60))


def test_two_reapers(scripted: list[tessera.Tessera], world: World) -> None:
    """Concurrent reapers process each expired lease and each timed-out park exactly once."""
    for number in rounds(2):
        fill(scripted[0], "q", 250)
        for n in range(250):
            lease = scripted[0].claim("q", "w")
            if n % 3 == 0:
                scripted[0].park(lease.task_id, lease.fencing_token, "which?", 5)
        world.pass_seconds(30)
        assert sum(run_in_threads(4, lambda n: scripted[n % 2].reap())) == 250
        assert len(events_of_type(scripted[0], "lease_lapsed")) == (number + 1) * 166
        assert len(events_of_type(scripted[0], "park_expired")) == (number + 1) * 84
        assert scripted[0].counts().queues["q"].ready == 250
        while lease := scripted[1].claim("q", "w"):
            scripted[1].submit(lease.task_id, lease.fencing_token, {}, f"{lease.task_id}-{number}")


def test_two_reaping_processes(tmp_path: Path) -> None:
    """Two processes that reap one store concurrently expire each lease exactly once."""
    path = str(tmp_path / "store.db")
    an_hour_ago = World(now_us=time.time_ns() // 1_000 - 3_600 * SECOND_US)
    with tessera.open(path, runtime=an_hour_ago.runtime()) as store:
        store.define_queue("q", backoff_base_seconds=0)
        fill(store, "q", 400)
        while store.claim("q", "w"):
            pass
    with processes(2, path, tmp_path) as workers:
        for process in workers:
            process.send("reap")
        reaped = [response for process in workers for response in process.done()]

    assert sum(reaped) == 400
    with tessera.open(path) as store:
        lapsed = [event.task_id for event in events_of_type(store, "lease_lapsed")]
        assert len(lapsed) == len(set(lapsed)) == 400
        assert store.counts().queues["q"].ready == 400
    assert_consistent(path)


def _handle_pair(handles: list[tessera.Tessera], number: int) -> list[tessera.Tessera]:
    """Return two handles, alternating by round between both orders and the same handle twice."""
    return [handles, handles[::-1], handles[:1] * 2][number % 3]
