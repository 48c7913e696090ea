"""Limits and budgets on PostgreSQL: their round trips, who waits for whom, and that nothing deadlocks."""

import os
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import msgspec
import psycopg
import pytest

import tessera
from tessera.core.limits import DAY_SECONDS
from tessera.core.runtime import real_runtime
from tessera.storage.hints import Kind, Lock
from tessera.storage.postgres.locks.held import LockBusy
from tessera.testing import World
from tests.queue.limits.lock_interleaving import USAGE, run_between
from tests.storage.paused_writes import job, leased, paused, start, writer_of
from tests.storage.round_trips import record, simulated
from tests.storage.verified_store import QUEUE, wait_for_lock_waiter
from tests.support.last_release import released_source

TASK = "select from tasks where task_id = '{}' for no key update nowait"
BUDGET = "select from budgets where name = 'tenant={}' for no key update nowait"


def step(store, lease, key, uses="x", usd=1):
    assert start(store, lease, f"{lease.task_id} {key}", uses).may_start
    record(store, lease, key, permit=f"{lease.task_id} {key}", cost_usd=usd, input_tokens=10)


def test_concurrent_changes_to_a_queue_are_both_kept(store, dsn):
    with ThreadPoolExecutor() as threads, paused(dsn, job("pause_queue", name="q")):
        second = threads.submit(store.define_queue, "q", weight=7)
        wait_for_lock_waiter(dsn)
    second.result()

    (queue,) = store.queues()
    assert (queue.paused, queue.weight) == (True, 7)


def test_a_step_with_room_starts_and_ends_in_one_round_trip_each(store, trips):
    store.define_shared_limit("x", at_once=9, per_minute=900, tokens_per_minute=10**6)
    store.define_budget("tenant", usd=900)
    lease = leased(store, "a", budget_usd=900)
    for number in range(40):
        trips.clear()
        step(store, lease, str(number))
    assert ["commit" in trip for trip in trips] == [True, True]
    assert store.budget("tenant", "a").spent_usd == 40


@pytest.mark.parametrize(
    "change", ["at_once", "per_minute", "tokens_per_minute", "pause", "tenant", "workflow"]
)
def test_a_step_on_cached_rows_obeys_another_nodes_change(dsn, store, trips, change):
    store.define_shared_limit("x", **({change: 2} if "_" in change else {}))
    lease = leased(store, "a", budget_usd=5)
    store.pause_starts("q", 0, resource="x")
    assert start(store, lease, "warm", "y").may_start
    with tessera.open(dsn) as other:
        if change == "pause":
            other.pause_starts("q", 600, resource="x")
        elif change == "tenant":
            other.define_budget("tenant", usd=1)
        record(other, lease, "cost", cost_usd=5 if change == "workflow" else 1)
        for permit in "ab":
            other.start_step(lease.task_id, 1, uses=["x"], permit=permit)
    trips.clear()
    assert not any(start(store, lease, "late").may_start for _ in range(50))
    assert sum("check_opening" in trip for trip in trips) == 1


def test_a_charge_on_cached_rows_counts_in_the_servers_period(dsn):
    with simulated(dsn) as (world, store):
        world.pass_seconds(DAY_SECONDS - world.now_us / 1e6 % DAY_SECONDS - 90)
        lease = leased(store, "a")
        store.check_budget("queue", "q", period="day")
        store.heartbeat(lease.task_id, 1)
        world.pass_seconds(120)
        record(store, lease, "after midnight", cost_usd=1)
        assert store.check_budget("queue", "q", period="day").spent_usd == 1


def test_a_batch_at_a_full_limit_holds_its_lock_for_one_round_trip(dsn, store, trips):
    store.define_shared_limit("x", at_once=5)
    leases = [leased(store, str(number % 4)) for number in range(16)]
    with writer_of(dsn) as writer:
        writer.run([job("start_step", each, uses=["y"], permit="p") for each in leases])
        jobs = [job("start_step", each, uses=["x"], permit=each.task_id, join_line=True) for each in leases]
        trips.clear()
        writer.run(jobs)
        assert [each.outcome.may_start for each in jobs] == [True] * 5 + [False] * 11
        assert len(trips[trips.index(["rollback"]) + 1 :]) == 2


@pytest.mark.parametrize("seed", range(4))
def test_a_batch_decides_like_single_requests(dsn, store, tmp_path, seed):
    choose = random.Random(seed)
    world = World()
    with ExitStack() as stack:
        urls = (dsn, tmp_path / "single.db")
        world.now_us = real_runtime().now_us() + 10**6
        batched, single = (stack.enter_context(tessera.open(url, runtime=world.runtime())) for url in urls)
        writer = stack.enter_context(writer_of(dsn, world.runtime()))
        for each in (batched, single):
            each.define_queue("q", **QUEUE)
            each.define_shared_limit("x", at_once=3)
            each.define_shared_limit("y", per_minute=8)
            each.define_budget("tenant", usd=6)
            leases = [leased(each, str(number % 3), task_id=f"t{number}") for number in range(9)]
        done = dict.fromkeys((lease.task_id for lease in leases), 0)
        uses = {task_id: choose.choice(["x", "y", "xy", "xz"]) for task_id in done}
        for _ in range(15):
            asking = [(each, f"{each.task_id} {done[each.task_id]}") for each in choose.choices(leases, k=10)]
            jobs = [
                job(
                    "start_step",
                    each,
                    uses=list(uses[each.task_id]),
                    permit=permit,
                    join_line=True,
                    hold=True,
                )
                for each, permit in asking
            ]
            writer.run(jobs)
            expected = [start(single, each, permit, uses[each.task_id]) for each, permit in asking]
            assert msgspec.to_builtins([each.outcome for each in jobs]) == msgspec.to_builtins(expected)
            for (lease, permit), verdict in zip(asking, expected, strict=True):
                for each in (batched, single) if verdict.may_start else ():
                    record(each, lease, permit, permit=permit, cost_usd=1)
                    done[lease.task_id] += 1
            world.pass_seconds(choose.choice([1, 3, 20]))
        assert len(batched.questions().questions) == len(single.questions().questions) > 0


def test_a_claim_of_many_tenants_children_takes_five_round_trips(store, trips):
    store.define_queue("q", **QUEUE, turns_by="tenant")
    store.define_shared_limit("x", at_once=5)
    for parent in [leased(store, str(number)) for number in range(8)]:
        store.split(parent.task_id, 1, [{"brief": {}}] * 2)
    for _ in range(2):  # the first fills the caches
        trips.clear()
        assert len(store.claim_batch("q", "w", 8)) == 8
    assert len(trips) == 5


def test_a_task_that_is_being_suspended_does_not_miss_its_call(dsn, store):
    store.define_shared_limit("x", at_once=1)
    running = leased(store, "a")
    waiting = leased(store, "b")
    assert [start(store, each, each.task_id).may_start for each in (running, waiting)] == [True, False]
    with (
        ThreadPoolExecutor() as threads,
        paused(dsn, job("update_waits", waiting, suspend=True, await_limit=True)),
    ):
        threads.submit(record, store, running, "done", permit=running.task_id)
        wait_for_lock_waiter(dsn)
    assert store.claim("q", "w").task_id == waiting.task_id


def test_unrelated_limits_and_tenants_do_not_wait(dsn, store):
    store.define_budget("tenant", usd=1)
    first = leased(store, "a")
    second = leased(store, "b")
    for name in "xy":
        store.define_shared_limit(name, at_once=5)
        store.define_queue(name)
        store.enqueue(queue=name, kind="k", brief={}, uses=[name])
    with paused(dsn, job("start_step", first, uses=["x"], permit="p"), job("claim", queue="x", worker="w")):
        assert store.claim("y", "w")
        step(store, second, "spends all", "y")
        store.update_waits(second.task_id, 1, suspend=True, await_budget=True)
        store.answer(store.questions().questions[0].question_id, "allow")
        store.define_budget("tenant", "b", usd=9)


def test_a_step_that_waits_for_its_tenant_does_not_hold_the_provider(dsn, store):
    store.define_shared_limit("x", at_once=5)
    first = leased(store, "a")
    second = leased(store, "b")
    creating = job("start_step", leased(store, "a"))
    store.define_budget("tenant", usd=9)  # only now, or a claim would create its row
    with tessera.open(dsn) as other, ThreadPoolExecutor() as threads, paused(dsn, creating):
        waiting = threads.submit(step, other, first, "waits")
        wait_for_lock_waiter(dsn)
        step(store, second, "passes")
    waiting.result()


def test_a_step_that_waits_for_the_provider_does_not_hold_its_budget(dsn, store):
    store.define_shared_limit("x", at_once=5)
    store.define_budget("tenant", usd=9)
    first = leased(store, "a")
    second = leased(store, "a")
    start(store, first, "first")
    with ThreadPoolExecutor() as threads, paused(dsn, job("start_step", second, uses=["x"], permit="second")):
        waiting = threads.submit(record, store, first, "waits", permit="first", cost_usd=1)
        wait_for_lock_waiter(dsn)
        with psycopg.connect(dsn) as other:
            assert other.execute(BUDGET.format("a")).rowcount == 1
    waiting.result()


def test_a_child_submits_and_claims_its_sibling_in_two_round_trips(store, trips):
    children = [dict(task_id=f"c{number}", brief={}, group="g") for number in range(4)]
    store.update_waits(leased(store, "a").task_id, 1, children=children, groups=["g"], suspend=True)
    lease = store.claim("q", "w")
    for key in "ab":
        trips.clear()
        result = dict(task_id=lease.task_id, fencing_token=1, idempotency_key=key)
        (lease,) = store.submit_and_claim([result], "q", "w", 1, idempotency_key=key).leases
    assert len(trips) == 2, trips


def test_an_approval_waits_for_a_task_without_holding_the_budget(dsn, store):
    store.define_budget("tenant", usd=1)
    leases = [leased(store, "a"), leased(store, "a")]
    step(store, leases[0], "spends all")
    for lease in leases:
        store.update_waits(lease.task_id, 1, suspend=True, await_budget=True)
    approve = partial(store.answer, store.questions().questions[0].question_id, "allow")
    run_between(
        dsn, TASK.format(leases[1].task_id), approve, "select where pg_try_advisory_xact_lock(1413829459, 35)"
    )
    assert len(store.claim_batch("q", "w", 9)) == 2


@pytest.mark.parametrize(
    ("operation", "fields", "lock"),
    [
        ("record_costs", {"costs": [{"key": "k", "cost_usd": 1}]}, BUDGET),
        ("release", {}, USAGE.format("{}", "q")),
        ("release", {}, """select from task_groups where uses = '["+{}"]' for no key update nowait"""),
    ],
)
def test_operations_that_share_a_transaction_wait_in_order(dsn, store, operation, fields, lock):
    store.define_budget("tenant", usd=9)
    leases = [leased(store, name, uses=[name]) for name in "ba"]
    for lease in leases:
        store.start_step(lease.task_id, 1)
    jobs = [job(operation, lease, **fields) for lease in leases]
    with writer_of(dsn) as writer:
        run_between(dsn, lock.format("a"), partial(writer.run, jobs), lock.format("b"))
    assert not any(isinstance(each.outcome, Exception) for each in jobs)


@pytest.mark.parametrize(
    ("kind", "key"),
    [
        (Kind.SHARED_LIMITS, lambda name: (name,)),
        (Kind.BUDGET_NAMES, lambda name: ("exclusive", name)),
        (Kind.PERMITS, lambda name: ("resource", name)),
    ],
)
def test_ten_thousand_names_fit_in_the_lock_table_and_still_exclude(dsn, store, kind, key):
    def take(writer, numbers):
        writer.locks.take(writer.pipeline, [Lock(kind, key(str(number))) for number in numbers])
        writer.flush()

    with writer_of(dsn) as many, writer_of(dsn) as one, psycopg.connect(dsn) as observer:
        for writer in (many, one):
            writer.connect()
            writer.enqueue_named("begin")
        for numbers in (range(50), range(50, 100), range(100, 10_000)):
            take(many, numbers)
        held = "select from pg_locks where locktype = 'advisory' and pid = %s"
        assert observer.execute(held, [many.pipeline.connection.info.backend_pid]).rowcount <= 64
        one.locks.note(kind)
        with pytest.raises(LockBusy):
            take(one, [9_999])


OLD_PROCESS = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    store.define_queue("q", lease_seconds=3600, heartbeat_seconds=600)
    print("open", flush=True)
    for line in sys.stdin:
        print(eval(line), flush=True)
"""


@pytest.mark.empty_database
def test_a_process_of_the_last_release_is_excluded(dsn):
    environment = os.environ | {"PYTHONPATH": str(released_source())}
    pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def after(new, call):
        """Return the result of the old process's call, which must wait for a new one's transaction."""
        with paused(dsn, new):
            print(call, file=old.stdin, flush=True)
            wait_for_lock_waiter(dsn)
        return old.stdout.readline().strip()

    with subprocess.Popen([sys.executable, "-c", OLD_PROCESS, dsn], env=environment, **pipes) as old:
        assert old.stdout.readline() == "open\n"
        with tessera.open(dsn) as store:
            store.define_shared_limit("x", at_once=1)
            lease = leased(store, "a")
            _ = leased(store, "a", task_id="old")
            starting = job("start_step", lease, uses=["x"], permit="new")
            assert after(starting, "store.start_step('old', 1, uses=['x'], permit='p').may_start") == "False"

            for queue in "ab":
                store.define_queue(queue)
                store.enqueue(queue=queue, kind="k", brief={}, uses=["x"])
            assert after(job("claim", queue="a", worker="w"), "store.claim('b', 'w')") == "None"

            record(store, lease, "spends all", cost_usd=1)
            store.define_budget("tenant", usd=1)
            assert after(job("start_step", lease), "store.start_step('old', 1).is_over_budget") == "True"
            assert len(store.questions().questions) == 1
            assert store.verify().ok
