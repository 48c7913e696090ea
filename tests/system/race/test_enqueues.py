"""Concurrent enqueues of one task id, and enqueues that race with the end of their dependencies."""

from __future__ import annotations

from typing import Any

import pytest

import tessera
from tests.system.race.concurrency import events_of_type, rounds, run_in_threads

pytestmark = pytest.mark.costly


def test_one_id_is_one_task(handles: list[tessera.Tessera]) -> None:
    """Twenty threads that enqueue the same id create one task, and all get its id."""

    def race(number: int) -> None:
        spec = dict(queue="q", kind="k", task_id=f"t{number}")
        responses = run_in_threads(20, lambda n: handles[n % 2].enqueue(spec, brief={"n": n}))
        assert responses == [f"t{number}"] * 20
        assert len(events_of_type(handles[1], "enqueued")) == number + 1
        assert handles[0].counts().queues["q"].ready == number + 1

    for number in rounds(25):
        race(number)


def test_one_id_belongs_to_one_queue(handles: list[tessera.Tessera]) -> None:
    """When threads enqueue one id in two queues, one queue gets it and enqueues to the other are rejected."""
    queues = ["q", "other"] * 5
    handles[0].define_queue("other")

    def race(number: int) -> None:
        spec = dict(kind="k", brief={}, task_id=f"t{number}")
        responses = run_in_threads(10, lambda n: handles[n // 5].enqueue(spec, queue=queues[n]))
        owner = handles[0].task(f"t{number}").queue
        assert responses == [f"t{number}" if queue == owner else "idempotency_conflict" for queue in queues]
        assert len(events_of_type(handles[1], "enqueued")) == number + 1

    for number in rounds(25):
        race(number)


def test_enqueue_while_dependencies_end(handles: list[tessera.Tessera]) -> None:
    """A task enqueued while its dependencies end becomes claimable once, after all of them have ended."""

    def race(number: int) -> None:
        names = [f"{number}.{n}" for n in range(4)]
        for name in names:
            handles[0].enqueue(queue="q", kind="k", brief={}, task_id=name)
            handles[0].claim("q", "w")

        def action(n: int) -> Any:
            store = handles[n % 2]
            which = n // 3
            if n % 3 == 0:  # end a dependency
                ok = which < 3
                return (
                    store.submit(names[which], 1, which, names[which]) if ok else store.cancel(names[3], "")
                )
            if n % 3 == 1:  # enqueue a dependent
                spec = dict(queue="q", kind="k", brief={}, task_id=f"{number}.after.{which}")
                return store.enqueue(spec, depends_on=names)
            return store.claim("q", "early")

        leases = [lease for lease in run_in_threads(12, action)[2::3] if lease is not None]
        leases += [handles[1].claim("q", "w") for _ in range(4 - len(leases))]
        assert sorted(lease.task_id for lease in leases) == [f"{number}.after.{n}" for n in range(4)]
        assert handles[0].claim("q", "w") is None
        for lease in leases:
            ends = [(dependency.state, dependency.output) for dependency in lease.dependencies]
            assert ends == [("done", 0), ("done", 1), ("done", 2), ("cancelled", None)]
            handles[0].submit(lease.task_id, 1, {}, lease.task_id)

    for number in rounds(25):
        race(number)
    ended = {event.task_id: event.seq for event in events_of_type(handles[0], "submitted", "cancelled")}
    for event in events_of_type(handles[0], "claimed"):
        if ".after." in event.task_id:
            number = event.task_id.split(".")[0]
            assert event.seq > max(ended[f"{number}.{n}"] for n in range(4))
