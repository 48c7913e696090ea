"""The round trips of enqueues and steps, and what happens when an optimistic transaction assumed wrongly."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

import msgspec
import psycopg
import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.core.errors import InvalidRequest, NotFound, StaleLease, Unauthorized, Unavailable
from tessera.core.limits import OPTIMISTIC_PAUSE_TRANSACTIONS
from tessera.core.runtime import real_runtime
from tessera.core.timestamps import instant_us
from tessera.opening import decode_operation
from tessera.storage.jobs import Job
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.pool import Pool, Use
from tessera.storage.postgres.write_queue import WriteQueue
from tessera.storage.postgres.writer import Writer
from tessera.testing import World
from tessera.testing.postgres import Server
from tests.storage.round_trips import record, simulated
from tests.storage.silent_proxy import SilentProxy
from tests.storage.verified_store import wait_for_lock_waiter
from tests.support.waiting import until

SPEC = {"queue": "q", "kind": "k", "brief": {}}


@pytest.fixture
def messages(monkeypatch):
    """The thread that sent each message to the server, and the message's last statement."""
    found = []
    send = Pipeline.send

    def noted(self):
        found.append((threading.current_thread(), self._expected[-1].statement.name))
        send(self)

    monkeypatch.setattr(Pipeline, "send", noted)
    return found


def enqueue(store, **fields):
    return store.enqueue(queue="q", kind="k", brief={}, **fields)


def warmed(store, **fields):
    """Fill the connections' caches, and return a lease with one step."""
    for number in range(3):
        enqueue(store, task_id=f"first-{number}", **fields)
    lease = store.claim("q", "w")
    record(store, lease, "first")
    return lease


@pytest.mark.parametrize(
    ("fields", "expected"),
    [({}, 1), ({"task_id": "new", "budget_usd": 1}, 1), ({"task_id": "new", "delay_seconds": 5}, 2)],
)
def test_an_enqueue(store, trips, fields, expected):
    warmed(store)
    trips.clear()
    enqueue(store, **fields)
    assert len(trips) == expected


def test_a_lone_enqueue_sends_nine_statements_from_the_calling_thread(store, trips, messages):
    warmed(store)
    trips.clear()
    messages.clear()
    enqueue(store)
    assert list(map(len, trips)) == [9]
    assert messages == [(threading.current_thread(), last) for last in ("single_insert_task", "reach_disk")]


def test_the_server_starts_on_each_round_trip_of_a_task_before_it_is_complete(store, trips, messages):
    lease = warmed(store)
    for key in "ab":
        trips.clear()
        messages.clear()
        result = dict(task_id=lease.task_id, fencing_token=1, idempotency_key=key)
        (lease,) = store.submit_and_claim([result], "q", "w", 1, idempotency_key=key).leases
    assert list(map(len, trips)) == [9, 10]
    assert [last for _, last in messages] == [
        "lock_tasks",
        "next_ready",
        "single_insert_result",
        "reach_disk",
    ]


def test_a_batch_is_written_in_parts_in_one_round_trip(store, trips):
    warmed(store)
    trips.clear()
    task_ids = store.enqueue_batch([SPEC] * 150)
    assert [trip.count("insert_task") for trip in trips] == [3]
    assert [event.task_id for event in store.events(limit=200)][-150:] == task_ids == sorted(task_ids)
    assert store.task(task_ids[0]).created_at == store.task(task_ids[-1]).created_at
    assert store.counts(recount=True).agree


@pytest.mark.parametrize(
    ("last", "added"), [({"task_id": "a"}, 100), ({"task_id": "first-1"}, 100), ({"kind": "new"}, 101)]
)
def test_a_batch_is_written_once_if_a_later_part_needs_the_database(store, last, added):
    warmed(store)
    assert len(store.enqueue_batch([SPEC | {"task_id": "a"}, *[SPEC] * 99, SPEC | last])) == 101
    assert len(store.tasks("q", limit=500).tasks) == 3 + added
    assert store.counts(recount=True).agree


@pytest.mark.parametrize("last", [{"brief": []}, {"task_id": "a", "brief": {"other": 1}}])
def test_a_batch_adds_nothing_if_a_later_part_is_rejected(store, last):
    warmed(store)
    with pytest.raises(InvalidRequest, match=r"tasks\[100\]"):
        store.enqueue_batch([SPEC | {"task_id": "a"}, *[SPEC] * 99, SPEC | last])
    enqueue(store)
    assert len(store.tasks("q").tasks) == 4


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
def test_an_interrupted_enqueue_is_not_repeated(store, monkeypatch, error):
    """A signal handler raises `error` while the caller is reading the response to its commit."""
    warmed(store)
    take = Pipeline._take

    def interrupted(self, entry, *rest):
        if entry.statement.name == "commit":
            patch.undo()
            raise error
        return take(self, entry, *rest)

    with monkeypatch.context() as patch:
        patch.setattr(Pipeline, "_take", interrupted)
        with pytest.raises(error):
            enqueue(store)
    enqueue(store)
    assert len(store.tasks("q").tasks) == 5


def test_a_blocked_caller_delays_neither_other_callers_nor_closing(dsn, store):
    lease = warmed(store)
    other = store.claim("q", "w")
    with tessera.open(dsn) as own, ThreadPoolExecutor() as threads, psycopg.connect(dsn) as holder:
        record(own, lease, "second")
        holder.execute("select from tasks where task_id = %s for update", (lease.task_id,))
        blocked = threads.submit(record, own, lease, "third")
        wait_for_lock_waiter(dsn)
        assert record(own, other, "first") == []
        own.close()
    assert blocked.result() == []


def test_a_caller_that_is_faster_than_the_writer_thread_keeps_its_connection(dsn, store):
    """A second connection would start with empty caches."""
    verb, request = decode_operation("enqueue", b'{"queue": "q", "kind": "k", "brief": {}}')
    connections = []

    def deliver(_):
        connections.append(pool._open)
        if len(connections) < 3:
            queue.add(Job(verb, (OWNER, request)))

    with (
        closing(Pool(Database(Dsn(dsn), real_runtime()))) as pool,
        closing(WriteQueue(pool, Use.WRITE, deliver)) as queue,
    ):
        queue.add(Job(verb, (OWNER, request)))
        until(lambda: len(connections) == 3)
    assert connections == [1, 1, 1]


def test_a_step_with_a_cost_takes_one_round_trip(store, trips):
    lease = warmed(store, budget_usd=1)
    store.heartbeat(lease.task_id, lease.fencing_token)
    trips.clear()
    record(store, lease, "call", cost_usd=2, model="m")
    assert len(trips) == 1
    assert not store.start_step(lease.task_id, lease.fencing_token).may_start


def test_a_task_with_one_step_takes_four_round_trips(dsn, trips):
    counts = []
    with closing(tessera.App(dsn)) as app:

        @app.task
        async def flow(context: tessera.TaskContext, number: int) -> None:
            counts.append(len(trips))
            await context.step("pause", asyncio.sleep, 0)

        flow.enqueue_many(range(20))
        app.worker(parallel=1).run(drain=True)
    # Heartbeats and new connections add to some of them.
    assert sorted(map(int.__sub__, counts[1:], counts))[len(counts) // 2] == 4


def test_a_batch_of_steps_takes_a_constant_number(dsn, store, trips):
    store.enqueue_batch([dict(queue="q", kind="k", brief={}, budget_usd=9)] * 50)
    leases = store.claim_batch("q", "w", 50)
    with closing(Database(Dsn(dsn), real_runtime())) as database, closing(Writer(database)) as writer:

        def run(operation, leases, **fields):
            requests = (dict(task_id=each.task_id, fencing_token=1, **fields) for each in leases)
            decoded = (decode_operation(operation, msgspec.json.encode(each)) for each in requests)
            jobs = [Job(verb, (OWNER, request)) for verb, request in decoded]
            trips.clear()
            writer.run(jobs)
            return len(trips), [job.outcome for job in jobs]

        def steps(key, leases):
            count, outcomes = run("record_steps", leases, steps=[dict(key=key, name=key, cost_usd=1)])
            return count, [getattr(each, "existing", type(each)) for each in outcomes]

        steps("first", leases[:1])
        assert steps("unknown tasks", leases) == (2, [[]] * 50)
        assert steps("known tasks", leases) == (1, [[]] * 50)
        assert run("start_step", leases)[0] <= 3  # the third waits for the disk
        assert steps("twice", leases[:1] * 2) == (1, [[], ["twice"]])
        store.cancel(leases[0].task_id, "obsolete")
        assert steps("one is stale", leases) == (4, [StaleLease, *[[]] * 49])
    assert [len(store.steps(each.task_id).steps) for each in leases] == [4, *[3] * 49]


def test_the_server_chooses_the_time(dsn, trips):
    with simulated(dsn) as (world, store):
        lease = warmed(store)
        world.pass_seconds(60)
        trips.clear()
        task_id = enqueue(store)
        world.pass_seconds(60)
        record(store, lease, "later", cost_usd=1)
        assert len(trips) == 2
        task = store.task(task_id)
        (*_, event) = store.events()
        assert {instant_us(at) for at in (task.created_at, task.updated_at, event.at)} == {
            world.now_us - 60e6
        }
        assert instant_us(store.steps(lease.task_id).steps[-1].recorded_at) == world.now_us
        with psycopg.connect(dsn) as connection:
            assert connection.execute("select created_at from jobs").fetchall() == [(world.now_us,)]


def test_the_clock_never_runs_backwards(dsn):
    """The only trace of the later time is another node's step, which has no event."""
    later = World()
    with simulated(dsn) as (_, store), tessera.open(dsn, runtime=later.runtime()) as other:
        lease = warmed(store)
        record(other, lease, "second")
        later.pass_seconds(60)
        record(other, lease, "third")
        assert instant_us(store.task(enqueue(store)).created_at) == later.now_us


@pytest.mark.parametrize("end", ["expiry", "release", "renewal"])
def test_a_stale_step_changes_nothing(dsn, end):
    with simulated(dsn) as (world, store), tessera.open(dsn, runtime=world.runtime()) as other:
        lease = warmed(store)
        if end == "expiry":
            world.now_us = instant_us(lease.expires_at)
        elif end == "release":
            other.release(lease.task_id, lease.fencing_token)
        else:
            other.heartbeat(lease.task_id, lease.fencing_token, renew=True)
        with pytest.raises(StaleLease):
            record(store, lease, "late")
        assert len(store.steps(lease.task_id).steps) == 1


def test_a_requeued_task_inherits_the_steps_and_the_cached_lease_is_stale(dsn, store):
    lease = warmed(store)
    record(store, lease, "second", output=2)
    with tessera.open(dsn) as other:
        other.submit(lease.task_id, lease.fencing_token, None, "key", False, "no", retry=False)
        new_id = other.requeue(lease.task_id)
    with pytest.raises(StaleLease):
        record(store, lease, "late")
    assert [(step.name, step.output) for step in store.steps(new_id).steps] == [
        ("first", None),
        ("second", 2),
    ]


def test_an_id_stays_taken_after_retention(dsn):
    with simulated(dsn) as (world, store), tessera.open(dsn, runtime=world.runtime()) as other:
        other.set_retention("tasks", "q", 1)
        lease = warmed(store)
        other.submit(lease.task_id, lease.fencing_token, None, "key")
        other.submit(other.claim("q", "w").task_id, 1, None, "newest")
        world.pass_seconds(3 * 86_400)
        other.remove_expired()
        assert store.removed_task(lease.task_id)
        enqueue(store)
        enqueue(store, task_id=lease.task_id)
        with pytest.raises((NotFound, StaleLease)):
            record(store, lease, "late")
        assert lease.task_id not in [task.task_id for task in store.tasks("q").tasks]


def test_a_step_that_waits_for_a_cancellation_is_rejected(dsn, store):
    lease = warmed(store)
    is_locked = threading.Event()

    def reach(point):
        if point == "commit.before" and not is_locked.is_set():
            is_locked.set()
            wait_for_lock_waiter(dsn)

    with (
        tessera.open(dsn, runtime=replace(real_runtime(), crash_point=reach)) as other,
        ThreadPoolExecutor() as threads,
    ):
        threads.submit(other.cancel, lease.task_id, "obsolete")
        assert is_locked.wait(60)
        with pytest.raises(StaleLease):
            record(store, lease, "late")


@pytest.mark.parametrize("end", ["expiry", "revocation"])
def test_an_invalid_key_enqueues_nothing(dsn, end):
    with simulated(dsn) as (world, store):
        key = store.issue_key(days=1).grant
        warmed(store)
        verb, request = decode_operation("enqueue", b'{"queue": "q", "kind": "k", "brief": {}}')
        job = Job(verb, (msgspec.structs.replace(OWNER, key_id=key.key_id), request))
        with closing(Database(Dsn(dsn), world.runtime())) as database, closing(Writer(database)) as writer:
            writer.run([job])
            if end == "expiry":
                world.pass_seconds(86_400)
            else:
                store.revoke_key(key.key_id)
            writer.run([job])
        assert isinstance(job.outcome, Unauthorized)
        assert len(store.tasks("q").tasks) == 4


def test_duplicates_are_recognized_and_rarely_waste_a_transaction(dsn, store, trips):
    lease = warmed(store)
    trips.clear()
    assert {enqueue(store, task_id="first-1") for _ in range(OPTIMISTIC_PAUSE_TRANSACTIONS + 1)} == {
        "first-1"
    }
    assert trips.count(["rollback"]) == 1
    enqueue(store)
    assert "check_opening" in trips[-1]
    assert record(store, lease, "first", output=2) == ["first"]
    assert store.steps(lease.task_id).steps[0].output is None
    with psycopg.connect(dsn) as connection:
        assert connection.execute("select count(*) - count(distinct writer) from marks").fetchone() == (0,)


def test_an_enqueue_whose_response_is_lost_happens_once(dsn, store):
    with SilentProxy(dsn) as proxy, tessera.open(proxy.dsn) as remote:
        warmed(remote)
        proxy.last_request = b"reach_disk"
        task_id = enqueue(remote)
    assert [task.task_id for task in store.tasks("q").tasks][3:] == [task_id]


@pytest.mark.external
def test_an_enqueue_on_a_stopped_server_definitely_fails(monkeypatch):
    with Server() as server, tessera.open(server.dsn) as store:
        store.define_queue("q")
        warmed(store)
        server.end()
        monkeypatch.setattr("tessera.storage.postgres.write_queue.DATABASE_WAIT_SECONDS_MAX", 0)
        with pytest.raises(Unavailable) as raised:
            enqueue(store)
    assert raised.value.definite
