"""Leases under races and crashes: one holder, one outcome, and one event for each change."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

import tessera
from tessera.queue.models import Lease
from tests.support.harness import StoreHarness
from tests.support.refusals import dump
from tests.system.cases.crashable_store import crash_snapshot
from tests.system.cases.races import attempt, rounds, run_concurrently

pytestmark = pytest.mark.costly


HERE = Path(__file__).parent
STATEMENTS_MAX = 30  # more than a claim runs, even if it also expires a lease


def test_q09_one_of_many_claims_wins(harness: StoreHarness) -> None:
    """Q09: when 16 threads and 2 processes claim one task concurrently, exactly one gets it."""
    harness.store.close()
    with tessera.open(str(harness.path)) as store:  # use the real clock, like the subprocesses
        store.define_queue("q", lease_seconds=3_600, heartbeat_seconds=600)
        processes = [
            subprocess.Popen(
                [sys.executable, str(HERE / "contender.py"), str(harness.path), str(number)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                bufsize=1,
            )
            for number in range(2)
        ]

        def claim_in_process(process: subprocess.Popen[str]) -> str | None:
            assert process.stdin is not None
            assert process.stdout is not None
            process.stdin.write("claim\n")
            process.stdin.flush()
            response = process.stdout.readline().strip()
            return None if response == "nothing" else response

        for _ in rounds(20, 200):
            task_id = store.enqueue(queue="q", kind="k", brief={})
            threads = [partial(store.claim, "q", f"thread {number}") for number in range(16)]
            responses = run_concurrently(
                [*threads, *(partial(claim_in_process, process) for process in processes)]
            )
            won = [response for response in responses if response is not None]
            assert len(won) == 1, responses
            assert won[0] == f"{task_id} 1" or won[0].task_id == task_id
            task = store.task(task_id)
            assert (task.state, task.attempts, task.fencing_token) == ("leased", 1, 1)
        for process in processes:
            process.communicate()
            assert process.returncode == 0
        claimed = Counter(event.task_id for event in store.events(limit=10_000) if event.type == "claimed")
        assert set(claimed.values()) == {1}
        assert store.counts(recount=True).agree
    harness.reopened()


def test_q10_claim_is_atomic(harness: StoreHarness) -> None:
    """Q10: a claim killed before any of its statements leaves the task untouched or fully leased.

    The event and the counts change with the task. Expiring an earlier lease during the claim is atomic too.
    """
    for lapse in (False, True):
        task_id = harness.leased().task_id if lapse else harness.enqueue()
        harness.world.pass_seconds(10 * lapse)
        token = harness.store.task(task_id).fencing_token
        copies = [crash_snapshot(harness.path) for _ in range(STATEMENTS_MAX)]
        arguments = ["claim", '{"queue":"q","worker":"w"}', str(harness.world.now_us), *map(str, copies)]
        ran = subprocess.run(
            [sys.executable, str(HERE / "kill_before_statement.py"), *arguments],
            stdout=subprocess.PIPE,
            check=True,
            text=True,
        )
        exit_codes = [int(line) for line in ran.stdout.split()]
        died = exit_codes.index(0)
        assert died > 5, "a claim has more statements than this"
        assert exit_codes == [-9] * died + [0] * (STATEMENTS_MAX - died)
        found = [state_after_crash(harness, copy, task_id, token) for copy in copies]
        assert found[died:] == ["leased"] * (STATEMENTS_MAX - died)
        assert set(found[:died]) <= {"untouched", "settled"}
        assert found[:died] == sorted(found[:died], key=["untouched", "settled"].index)
        harness.store.cancel(task_id, "for the next")


def state_after_crash(harness: StoreHarness, copy: Path, task_id: str, token: int) -> str:
    """Assert that a killed claim left one of three consistent states, and return its name."""
    with tessera.open(str(copy), runtime=harness.world.runtime()) as store:
        task = store.task(task_id)
        events = [event.type for event in store.events(limit=10_000) if event.task_id == task_id]
        assert store.counts(recount=True).agree
    leases = dump(copy)["leases"]
    if task.state == "leased" and task.fencing_token > token:
        assert (task.fencing_token, task.worker, len(leases)) == (token + 1, "w", 1)
        assert events[-1] == "claimed"
        return "leased"
    assert task.fencing_token == token
    if task.failures:
        assert (task.state, leases, events[-2:]) == ("ready", [], ["lease_lapsed", "retry_scheduled"])
        return "settled"
    assert len(leases) == (task.state == "leased")
    assert events[-1] == ("claimed" if token else "enqueued")
    return "untouched"


def test_q15_racing_expiries_dead_letter_once(harness: StoreHarness) -> None:
    """Q15: eight claims and a reap that race on a final expired lease dead-letter the task once.

    The other ready task is leased once.
    """
    harness.queue("q", max_attempts=1)
    for _ in rounds(10, 200):
        lapsed = harness.leased(kind="lapsed").task_id
        harness.world.pass_seconds(10)
        other = harness.enqueue(kind="other")
        claims = [partial(harness.store.claim, "q", f"w{number}") for number in range(8)]
        responses = run_concurrently([*claims, harness.store.reap])
        leases = [response for response in responses[:8] if response is not None]
        assert [lease.task_id for lease in leases] == [other]
        assert harness.story(lapsed).count("dead_lettered") == 1
        versions = [row for row in dump(harness.path)["records"] if row[1] == lapsed]
        assert [row[:3] for row in versions] == [("negative.knowledge", lapsed, 1)]
        harness.ok(leases[0])


def test_q16_concurrent_enqueues_of_one_id(harness: StoreHarness) -> None:
    """Q16: concurrent enqueues of one id create one task, even while it is leased or after it has ended.

    Every caller gets the id, and the task is never restarted.
    """
    harness.queue("other")
    harness.queue("q", max_attempts=1)
    for number in rounds(4, 50):
        for end in ("done", "dead", "cancelled"):
            task_id = f"k{number}-{end}"
            action = partial(harness.enqueue, task_id=task_id)

            def work(task_id: str = task_id, end: str = end) -> str:
                if end == "cancelled":
                    harness.enqueue(task_id=task_id)
                    harness.store.cancel(task_id, "r")
                    return task_id
                harness.enqueue(task_id=task_id)
                lease = harness.claim()
                harness.ok(lease) if end == "done" else harness.fail(lease)
                return task_id

            assert run_concurrently([*[action] * 19, work]) == [task_id] * 20
            assert run_concurrently([action] * 20) == [task_id] * 20
            assert harness.state(task_id) == end
            assert harness.story(task_id).count("enqueued") == 1
            assert attempt(partial(harness.enqueue, "other", task_id=task_id)) == "idempotency_conflict"


def test_q25_heartbeat_races_with_lease_end(harness: StoreHarness) -> None:
    """Q25: a heartbeat racing with a submit, park or cancel neither revives the lease nor alters the
    outcome.
    """
    for number in rounds(30, 1_000):
        end = ("submit", "park", "cancel")[number % 3]
        lease = harness.leased(kind=end)
        at = lease.task_id, lease.fencing_token
        actions = {
            "submit": partial(harness.store.submit, *at, number, f"i{number}"),
            "park": partial(harness.store.park, *at, "r"),
            "cancel": partial(harness.store.cancel, lease.task_id, "r"),
        }
        beat, ended = run_concurrently([partial(harness.store.heartbeat, *at), actions[end]])
        assert beat == "stale_lease" or isinstance(beat, Lease)
        assert ended.state == {"submit": "done", "park": "waiting", "cancel": "cancelled"}[end]
        event_types = harness.story(lease.task_id)
        assert event_types.count("heartbeat") == isinstance(beat, Lease)
        assert event_types[-1] == {"submit": "submitted", "park": "parked", "cancel": "cancelled"}[end]
        assert attempt(partial(harness.store.heartbeat, *at)) == "stale_lease"
        assert dump(harness.path)["leases"] == []
