"""A full limit on PostgreSQL: its lock never spans a round trip, and each freed permit calls one task."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

import tessera
from tessera.durable.costs import admission
from tests.storage.paused_writes import job, leased, paused, start, writer_of
from tests.storage.round_trips import record, simulated
from tests.storage.verified_store import QUEUE, wait_for_lock_waiter
from tests.support.waiting import until


def lined_up(store, count, at_once=1):
    store.define_shared_limit("x", at_once=at_once)
    leases = [leased(store, "a", task_id=f"t{number}") for number in range(count)]
    assert sum(start(store, each, each.task_id).may_start for each in leases) == at_once
    return leases


def finish(store, lease):
    record(store, lease, "done", permit=lease.task_id, cost_usd=1)


def finishing(lease):
    return job("record_costs", lease, costs=[{"key": "done", "permit": lease.task_id}])


def suspend(store, lease):
    store.update_waits(lease.task_id, 1, suspend=True, await_limit=True)


@pytest.fixture
def notices(dsn):
    """A function that returns one field of the notices since its last call."""

    def received(field):
        connection.execute("""notify tessera, '{"node": "test"}'""")
        found = []
        while not found or found[-1]["node"] != "test":
            found += [json.loads(each.payload) for each in connection.notifies(stop_after=1)]
        return [each[field] for each in found if field in each]

    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("listen tessera")
        yield received


def test_a_permit_changes_hands_in_three_round_trips(store, trips):
    leases = lined_up(store, 45)
    suspend(store, leases[-1])
    assert all("commit" in trip for trip in trips if "lock_permits" in trip)
    trips.clear()
    finish(store, leases[0])
    assert start(store, leases[1], "t1").may_start

    assert ["lock_permits" in trip for trip in trips] == [True, False, True]
    assert ["commit" in trip for trip in trips] == [True, False, True]


def test_each_returned_permit_calls_one_task(dsn, store, notices):
    leases = lined_up(store, 9, at_once=2)
    with ThreadPoolExecutor() as threads, paused(dsn, finishing(leases[0])):
        second = threads.submit(finish, store, leases[1])
        wait_for_lock_waiter(dsn)
    second.result()
    assert notices("called") == ["t2", "t3"]

    assert [start(store, leases[n], f"t{n}").may_start for n in (4, 3, 2)] == [False, True, True]
    assert notices("called") == []


@pytest.mark.parametrize("settings", [{}, {"turns_by": "tenant"}], ids=str)
def test_a_suspended_task_is_woken_in_the_same_round_trip(store, trips, notices, settings):
    store.define_queue("q", **QUEUE, **settings)
    leases = lined_up(store, 40)
    suspend(store, leases[1])
    suspend(store, leases[2])
    notices("ready")
    trips.clear()
    finish(store, leases[0])

    assert len(trips) == 1
    assert notices("ready") == [["q"]]
    assert [each.task_id for each in store.claim_batch("q", "w", 9)] == ["t1"]


def test_a_task_that_is_being_called_does_not_stay_suspended(dsn, store):
    running, waiting = lined_up(store, 2)
    with ThreadPoolExecutor() as threads, paused(dsn, finishing(running)):
        suspension = threads.submit(suspend, store, waiting)
        wait_for_lock_waiter(dsn)
    suspension.result()

    assert store.claim("q", "w").task_id == waiting.task_id


@pytest.mark.parametrize("limit", ["at_once", "per_minute", "tokens_per_minute"])
def test_two_steps_that_see_the_same_room_do_not_both_start(dsn, store, limit):
    store.define_shared_limit("x", **{limit: 1})
    first = job("start_step", leased(store, "a"), uses=["x"], permit="first")
    lease = leased(store, "b")
    with tessera.open(dsn) as other, ThreadPoolExecutor() as threads:
        with paused(dsn, first):
            second = threads.submit(start, other, lease, "second")
            wait_for_lock_waiter(dsn)

        assert first.outcome.may_start
        assert not second.result().may_start


def test_a_task_with_a_lease_is_called_too_while_suspended_ones_are_late(dsn, notices):
    with simulated(dsn) as (world, store):
        leases = lined_up(store, 6, at_once=2)
        for lease in leases[2:5]:
            suspend(store, lease)
        finish(store, leases[0])
        assert notices("called") == ["t2"]
        world.pass_seconds(2)
        finish(store, leases[1])
        assert sorted(notices("called")) == ["t3", "t5"]


def test_only_a_slow_line_suspends_new_tasks_immediately(dsn):
    with simulated(dsn) as (world, store):
        last = lined_up(store, 20)[-1]
        assert start(store, last, last.task_id).suspend_after_seconds == 1
        world.pass_seconds(2)
        assert start(store, last, last.task_id).suspend_after_seconds == 0


def test_a_waiting_step_starts_without_polling(dsn, store, monkeypatch):
    for name in ("POLL_SECONDS_MIN", "POLL_SECONDS_MAX", "KEEP_PLACE_SECONDS"):
        monkeypatch.setattr(admission, name, 3_600)
    sleep = admission.Waiter.sleep
    sleepers = []
    monkeypatch.setattr(admission.Waiter, "sleep", lambda *args: sleepers.append(args) or sleep(*args))
    (running,) = lined_up(store, 1)
    with closing(tessera.App(dsn)) as app, ThreadPoolExecutor() as threads:

        @app.task
        async def flow(context: tessera.TaskContext) -> str:
            return await context.options(uses="x").step("ask", asyncio.sleep, 0, "reply")

        handle = flow.enqueue()
        threads.submit(app.worker().run, drain=True)
        until(lambda: sleepers and app.store.door.engine._backend.is_listening)
        finish(store, running)

        assert handle.result(timeout=120) == "reply"


def test_a_suspended_task_is_woken_although_another_transaction_has_locked_it(dsn, store):
    running, waiting = lined_up(store, 2)
    suspend(store, waiting)
    with ThreadPoolExecutor() as threads, psycopg.connect(dsn) as other:
        other.execute("select from tasks where task_id = 't1' for no key update")
        returning = threads.submit(finish, store, running)
        wait_for_lock_waiter(dsn)
    returning.result()

    assert store.claim("q", "w").task_id == "t1"


def test_waking_a_locked_task_cannot_deadlock_with_a_transaction_that_wants_the_limit(dsn, store):
    running, waiting = lined_up(store, 2)
    suspend(store, waiting)
    with ThreadPoolExecutor() as threads, psycopg.connect(dsn) as other:
        other.execute("select from tasks where task_id = 't1' for no key update")
        returning = threads.submit(finish, store, running)
        wait_for_lock_waiter(dsn)
        (is_free,) = other.execute(
            "select pg_try_advisory_xact_lock(1413829459, 36)"
        ).fetchone()  # all limits
    returning.result()

    assert is_free
    assert [step.cost_usd for step in store.steps("t0").steps] == [1]


def test_a_process_behind_a_pooler_hears_of_the_task_that_it_wakes(dsn, store):
    running, waiting = lined_up(store, 2)
    suspend(store, waiting)
    heard = []
    with writer_of(f"{dsn}&pool_mode=transaction") as writer:
        writer.database.watch = heard.append
        writer.run([finishing(running)])
        writer.run([finishing(running)])

    assert sum(news.foreign for news in heard) == 1
