"""Concurrent claims never lease one task to two workers."""

from __future__ import annotations

import time
from collections import Counter
from pathlib import Path

import pytest

import tessera
from tessera.core.limits import SECOND_US
from tessera.queue.models import Lease
from tessera.testing import World
from tests.support.long_runs import LONG
from tests.system.crash.invariants import assert_consistent
from tests.system.race.concurrency import events_of_type, fill, processes, rounds, run_in_threads

TASKS = 1_000 if LONG else 200


@pytest.mark.costly
@pytest.mark.parametrize("used", [[0], [1], [0, 1]], ids=["direct", "loop", "both"])
def test_eight_threads_share_the_tasks(handles: list[tessera.Tessera], used: list[int]) -> None:
    """Eight threads claim and submit many tasks. Each task is leased once and completed once."""
    ids = fill(handles[used[0]], "q", TASKS)

    def work(number: int) -> list[Lease]:
        store = handles[used[number % len(used)]]
        leases = []
        while lease := store.claim("q", f"w{number}"):
            leases.append(lease)
            store.submit(lease.task_id, lease.fencing_token, {}, lease.task_id)
        return leases

    leases = [lease for share in run_in_threads(8, work) for lease in share]

    assert Counter(lease.task_id for lease in leases) == Counter(ids)
    assert {lease.fencing_token for lease in leases} == {1}
    claimed = {event.task_id: event.worker for event in events_of_type(handles[1], "claimed")}
    assert claimed == {lease.task_id: lease.worker for lease in leases}
    assert len(events_of_type(handles[1], "claimed")) == len(events_of_type(handles[1], "submitted")) == TASKS
    assert handles[1].counts().queues["q"].done == TASKS


@pytest.mark.costly
def test_eight_processes_share_the_tasks(path: str, tmp_path: Path) -> None:
    """Eight processes claim many tasks. Each task is leased once, to the process that recorded it."""
    with tessera.open(path) as store:
        ids = fill(store, "q", TASKS)
    with processes(8, path, tmp_path) as workers:
        for process in workers:
            process.send("drain", queue="q")
        leases = [lease for process in workers for lease in process.done()]

    assert Counter(lease["task_id"] for lease in leases) == Counter(ids)
    with tessera.open(path) as store:
        claimed = [
            (event.task_id, event.worker, event.fencing_token) for event in events_of_type(store, "claimed")
        ]
        assert store.counts().queues["q"].leased == TASKS
    assert Counter(claimed) == Counter(
        (lease["task_id"], lease["worker"], lease["fencing_token"]) for lease in leases
    )
    assert_consistent(path)


def test_one_task_has_one_winner(path: str, handles: list[tessera.Tessera], tmp_path: Path) -> None:
    """When 16 threads and 2 processes claim one task concurrently, exactly one gets it."""
    with processes(2, path, tmp_path) as workers:
        for number in rounds(25):
            task_id = handles[0].enqueue(queue="q", kind="k", brief={})
            for process in workers:
                process.send("claim", queue="q")
            here = run_in_threads(16, lambda n: handles[n % 2].claim("q", f"w{n}"))
            there = [response for process in workers for response in process.done()]

            won = [(response.task_id, response.fencing_token) for response in here if response is not None]
            won += [
                (response["task_id"], response["fencing_token"]) for response in there if response is not None
            ]
            assert won == [(task_id, 1)]
            assert len(events_of_type(handles[1], "claimed")) == number + 1
            handles[1].submit(task_id, 1, {}, task_id)


@pytest.mark.costly
def test_a_released_task_has_one_winner_each_time(handles: list[tessera.Tessera]) -> None:
    """When 16 threads race for a task that is repeatedly released, each lease gets the next token."""
    task_id = handles[0].enqueue(queue="q", kind="k", brief={})
    for number in rounds(25):
        responses = run_in_threads(16, lambda n: handles[n % 2].claim("q", "w"))
        assert [response.fencing_token for response in responses if response is not None] == [number + 1]
        handles[number % 2].release(task_id, number + 1)
    tokens = [event.fencing_token for event in events_of_type(handles[0], "claimed")]
    assert tokens == list(range(1, len(tokens) + 1))


@pytest.mark.costly
def test_one_key_claims_one_lease(handles: list[tessera.Tessera]) -> None:
    """Sixteen threads that claim with the same idempotency key get the same lease."""

    def race(number: int) -> None:
        fill(handles[0], "q", 3)
        key = f"claim-{number}"
        responses = run_in_threads(16, lambda n: handles[n % 2].claim("q", "w", idempotency_key=key))
        assert len({(response.task_id, response.fencing_token) for response in responses}) == 1
        assert len(events_of_type(handles[0], "claimed")) == number + 1

    for number in rounds(15):
        race(number)


@pytest.mark.costly
def test_one_key_submits_one_result(handles: list[tessera.Tessera]) -> None:
    """Sixteen threads that submit with the same idempotency key get one receipt, 15 of them as a replay."""

    def race(key: str) -> None:
        handles[0].enqueue(queue="q", kind="k", brief={})
        lease = handles[0].claim("q", "w")
        responses = run_in_threads(16, lambda n: handles[n % 2].submit(lease.task_id, 1, {"from": n}, key))
        assert len({response.sha256 for response in responses}) == 1
        assert sorted(response.replayed for response in responses) == [False] + [True] * 15
        assert [result.sha256 for result in handles[1].results(lease.task_id)] == [responses[0].sha256]

    for number in rounds(15):
        race(f"key-{number}")


@pytest.mark.parametrize("submits", [1, 9, 30])
def test_killed_process_loses_no_acknowledged_work(path: str, tmp_path: Path, submits: int) -> None:
    """Killing a worker loses no acknowledged write, and its leased task becomes claimable again."""
    with tessera.open(path) as store:
        ids = fill(store, "q", 60)
    with processes(2, path, tmp_path) as (victim, other):
        victim.send("work", queue="q")
        for _ in range(submits):
            assert victim.read_line() == "submitted"
        other.send("work", queue="q")
        victim.kill()
        while other.read_line() == "submitted":
            pass
        responses = victim.responses() + other.responses()

    an_hour_later = World(now_us=time.time_ns() // 1_000 + 3_600 * SECOND_US)
    with tessera.open(path, runtime=an_hour_later.runtime()) as store:
        claimed = {(event.task_id, event.fencing_token) for event in events_of_type(store, "claimed")}
        acknowledged = {
            (response["task_id"], response["fencing_token"])
            for response in responses
            if "sha256" not in response
        }
        assert acknowledged <= claimed
        assert len(claimed - acknowledged) <= 1
        while lease := store.claim("q", "heir"):
            store.submit(lease.task_id, lease.fencing_token, {}, f"{lease.task_id}-heir")
        assert len(events_of_type(store, "lease_lapsed")) <= 1
        assert store.counts(recount=True).queues["q"].done == len(ids)
        results = {
            result.idempotency_key: result.sha256 for task_id in ids for result in store.results(task_id)
        }
        receipts = {
            response["idempotency_key"]: response["sha256"] for response in responses if "sha256" in response
        }
        assert receipts.items() <= results.items()
        assert len(results) == len(ids)
    assert_consistent(path)
