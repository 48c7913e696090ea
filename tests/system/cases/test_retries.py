"""Retries: backoff, attempt limits and dead-lettering."""

from __future__ import annotations

import logging
from functools import partial

import pytest

from tessera.queue.state.transitions import backoff_seconds
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import dump, refused
from tests.system.cases.crashable_store import CrashableStore
from tests.system.cases.races import rounds, run_concurrently


def test_r02_no_backoff_overflows(harness: StoreHarness) -> None:
    """R02: a backoff is never negative, infinite or above its cap, and out-of-range settings are rejected."""
    for base in (0, 1e-9, 1, 1e308):
        for cap in (0, 1, 1e308):
            for failures in (1, 2, 20, 63, 64, 1023, 1024, 10**6):
                least, most = (backoff_seconds(base, cap, failures, u) for u in (0.5, 1.0))
                assert 0 <= least <= most <= cap
                assert least == most / 2
    for name in ("backoff_base_seconds", "backoff_cap_seconds"):
        for number in ("1e400", "NaN", "Infinity", "-1", "1e308", "2592001"):
            request = f'{{"name":"q","{name}":{number}}}'.encode()
            refused(harness, "invalid_request", harness.raw, "define_queue", request)
    harness.queue("q", max_attempts=20, backoff_base_seconds=2_592_000, backoff_cap_seconds=2_592_000)
    harness.enqueue()
    for _ in range(19):
        harness.fail(harness.claim())
        harness.world.pass_seconds(2_592_000)
    assert harness.claim().failures == 19


def test_r03_poison_task_is_dead_lettered(harness: StoreHarness) -> None:
    """R03: a task whose workers always vanish without submitting is dead after its last attempt."""
    task_id = harness.enqueue()
    for lapses in (1, 2, 3):
        harness.claim()
        harness.world.pass_seconds(10)
        assert harness.store.reap() == 1
        assert harness.store.task(task_id).failures == lapses
    event_types = harness.story(task_id)
    assert (
        harness.state(task_id),
        event_types.count("lease_lapsed"),
        event_types.count("dead_lettered"),
    ) == (
        "dead",
        3,
        1,
    )
    assert [row[:3] for row in dump(harness.path)["records"]] == [("negative.knowledge", task_id, 1)]
    assert harness.store.results(task_id) == []
    assert harness.store.claim("q", "w") is None


@pytest.mark.costly
def test_r05_reaper_may_crash_anywhere(harness: StoreHarness) -> None:
    """R05: a crashed reaper leaves no lock or partial work, and the next one expires each lease once."""
    crashable = CrashableStore(harness)
    crashes = 0
    for nth in range(1, 20):
        lapsed = [harness.leased().task_id for _ in range(3)]
        harness.world.pass_seconds(10)
        if not crashable.crash_during(lambda: harness.store.reap(), nth):
            break
        crashes += 1
        assert harness.store.reap() in {0, 3}
        assert harness.store.health().reaper_last_run == harness.now()
        for task_id in lapsed:
            assert harness.store.task(task_id).failures == 1
            assert harness.story(task_id).count("lease_lapsed") == 1
            harness.store.cancel(task_id, "done with")
    assert crashes >= 5


@pytest.mark.costly
def test_r05_concurrent_reapers(harness: StoreHarness) -> None:
    """R05: two reapers with separate connections to one store expire each lease exactly once."""
    with harness.beside() as other:
        for _ in rounds(5, 50):
            lapsed = [harness.leased().task_id for _ in range(20)]
            harness.world.pass_seconds(10)
            assert sum(run_concurrently([harness.store.reap, other.reap])) == 20
            for task_id in lapsed:
                assert harness.story(task_id).count("lease_lapsed") == 1
                harness.store.cancel(task_id, "done with")
        assert (harness.store.reap(), harness.store.health().reaper_last_run) == (0, harness.now())


def test_r07_retry_does_not_release_dependents(harness: StoreHarness) -> None:
    """R07: a dependent waits through all retries of its dependency and is released once, when that ends."""
    for end in ("done", "dead", "cancelled"):
        first = harness.enqueue(kind="first")
        second = harness.enqueue(kind="second", depends_on=[first])
        for _ in range(2):
            harness.fail(harness.claim(kinds=["first"]))
            assert (harness.state(second), harness.store.task(second).pending_deps) == ("waiting", 1)
        if end == "cancelled":
            harness.store.cancel(first, "r")
        else:
            lease = harness.claim(kinds=["first"])
            harness.ok(lease) if end == "done" else harness.fail(lease)
        assert harness.state(first) == end
        assert harness.story(second) == ["enqueued", "dependencies_met"]
        assert [dependency.state for dependency in harness.claim(kinds=["second"]).dependencies] == [end]


def test_r08_retry_races_with_duplicate_enqueue(harness: StoreHarness) -> None:
    """R08: a failed task is retried even if its id is enqueued concurrently, and the enqueue is a no-op."""
    harness.queue("q", max_attempts=20, backoff_base_seconds=5)
    for number in rounds(20, 200):
        lease = harness.leased(task_id=f"t{number}")
        at = lease.task_id, 1, None, f"i{number}"
        failed, *enqueued = run_concurrently(
            [
                partial(harness.store.submit, *at, ok=False),
                *[partial(harness.enqueue, task_id=lease.task_id)] * 3,
            ]
        )
        assert (failed.state, enqueued) == ("ready", [lease.task_id] * 3)
        assert harness.store.task(lease.task_id).not_before == harness.after(5)
        assert harness.story(lease.task_id) == ["enqueued", "claimed", "submitted", "retry_scheduled"]


def test_r09_dead_letters_create_no_tasks(harness: StoreHarness) -> None:
    """R09: a failing dead-letter handler is itself dead-lettered once, and no task is created
    automatically.
    """
    harness.queue("dlq-handler", max_attempts=1)
    harness.queue("q", max_attempts=1)
    dead = harness.dead()
    handler = harness.dead("dlq-handler", brief={"about": dead})
    for _ in range(5):
        harness.world.pass_seconds(1_000)
        assert harness.store.reap() == 0
    assert [task.task_id for task in harness.store.tasks().tasks] == [dead, handler]
    assert harness.story(handler) == ["enqueued", "claimed", "submitted", "dead_lettered"]


@pytest.mark.parametrize("way", ["submit", "lapse"])
def test_r09_dead_letter_and_tombstone_are_atomic(
    harness: StoreHarness, caplog: pytest.LogCaptureFixture, way: str
) -> None:
    """R09: a task does not become dead if its tombstone cannot be written, and both succeed on a retry."""
    harness.queue("q", max_attempts=1)
    lease = harness.leased()
    stray = open_sqlite(harness.path)  # the API does not allow writes to this record store
    stray.execute("insert into records values ('negative.knowledge', ?, 1, '{}', 0)", (lease.task_id,))
    if way == "lapse":
        harness.world.pass_seconds(10)
    action = {
        "submit": partial(harness.store.submit, lease.task_id, 1, None, "i", ok=False),
        "lapse": harness.store.reap,
    }[way]
    with caplog.at_level(logging.CRITICAL, "tessera"):
        refused(harness, "internal", action)
    assert harness.state(lease.task_id) == "leased"
    stray.execute("delete from records")
    stray.close()
    action()
    assert harness.state(lease.task_id) == "dead"
    assert harness.story(lease.task_id).count("dead_lettered") == 1
    assert len(dump(harness.path)["records"]) == 1


def test_r10_corrupt_task_does_not_block_queue(harness: StoreHarness) -> None:
    """R10: a top-priority task with a corrupt brief is dead-lettered with an event.

    The tasks behind it are still claimed, and queries still work.
    """
    for corrupt_brief in ("'{}'", "cast(x'7bff7d' as text)", "'{\"a\":'", "''"):
        bad = harness.enqueue(priority=9)
        good = [harness.enqueue() for _ in range(5)]
        file = open_sqlite(harness.path)
        file.execute(
            f"update briefs set brief = {corrupt_brief} where serial = (select max(serial) from briefs) - 5"
        )
        file.close()
        assert harness.store.task(bad).brief is None
        assert harness.store.health().queues["q"].ready == 6
        assert [harness.claim().task_id for _ in good] == good
        assert harness.story(bad) == ["enqueued", "dead_lettered"]
        assert harness.store.health().queues["q"].ready == 0
        assert bad in [task.task_id for task in harness.store.tasks(state="dead").tasks]
