"""Costs are proportional to the work. The database counts them, so nothing is timed."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

import psycopg
import pytest

import tessera
from benchmarks.schedules import define_copies
from tessera.testing import World
from tests.system.sizes.queue_fixture import QueueFixture
from tests.system.sizes.table import ENGINES, LONG

OTHER_SESSIONS = """select from pg_stat_activity
  where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()"""
ROWS_READ = "select sum(seq_tup_read + coalesce(idx_tup_fetch, 0)) from pg_stat_user_tables"


@pytest.fixture(scope="module")
def world() -> World:
    """One clock for all tests, because they share a store."""
    return World()


def rows_read_on_postgres(dsn: str) -> int:
    """Return the total number of rows read, after all other sessions have ended and reported theirs."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        while connection.execute(OTHER_SESSIONS).fetchone() is not None:
            time.sleep(0.01)
        return int(connection.execute(ROWS_READ).fetchone()[0])


def cost_of(url: str, world: World, act: Callable[[tessera.Tessera], object], expected: object) -> int:
    """The cost of `act`: instructions on SQLite, rows read on PostgreSQL and D1."""
    on_postgres = url.startswith("postgres")
    on_d1 = url.startswith("d1:")
    before = rows_read_on_postgres(url) if on_postgres else 0
    steps: list[None] = []
    with tessera.open(url, runtime=world.runtime()) as store:
        engine = store.door._engine
        if not on_postgres and not on_d1:
            engine._writer.connection.set_progress_handler(lambda: bool(steps.append(None)), 10)
        assert act(store) == expected
    if on_postgres:
        return rows_read_on_postgres(url) - before
    return engine._database.spent.rows_read if on_d1 else len(steps)


def schedules_in_one_queue(fixture: QueueFixture, count: int) -> None:
    """Schedules that are due together, behind as many paused ones."""
    task = {"queue": fixture.queue, "kind": "k", "brief": {}}
    define_copies(fixture.store, fixture.names(count, "paused"), task=task, every_seconds=60, paused=True)
    define_copies(fixture.store, fixture.names(count), task=task, every_seconds=60)


def one_expiring_task_per_queue(fixture: QueueFixture, count: int) -> None:
    """Queues that are due together."""
    queues = fixture.each(fixture.with_queue, fixture.names(count))
    fixture.enqueue(queue.spec(queue.queue, cancel_after_seconds=60) for queue in queues)


@pytest.mark.parametrize("url", ENGINES if LONG else ["sqlite", "postgres"], indirect=True)
@pytest.mark.parametrize(
    ("prepare", "small"), [(schedules_in_one_queue, 200), (one_expiring_task_per_queue, 5)]
)
def test_ten_times_as_much_costs_ten_times_as_much(
    url: str, world: World, prepare: Callable[[QueueFixture, int], None], small: int
) -> None:
    """The cost per item does not grow with the number of items."""
    per_item = []
    for count in (small, 10 * small):
        with tessera.open(url, runtime=world.runtime()) as store:
            fixture = QueueFixture(store, world).with_queue(f"{prepare.__name__}-{count}")
            prepare(fixture, count)
        world.pass_seconds(60)
        per_item.append(cost_of(url, world, tessera.Tessera.reap, count) / count)
        if prepare is schedules_in_one_queue:
            with tessera.open(url, runtime=world.runtime()) as store:
                define_copies(store, fixture.names(count), paused=True)
    assert 0 < per_item[1] < 1.3 * per_item[0]


def one_turn(name: str, store: tessera.Tessera) -> None:
    """Claim the task `name`, ask a question and answer it."""
    lease = store.claim(name, "worker")
    store.update_waits(
        name, lease.fencing_token, questions=[{"key": str(lease.parks), "text": "?"}], suspend=True
    )
    assert store.task(name).wait_reason == "input"
    store.resume(name, 1)


def one_child(name: str, store: tessera.Tessera) -> None:
    """Finish a child of the task `name`."""
    lease = store.claim(name, "worker")
    store.submit(lease.task_id, lease.fencing_token, None, lease.task_id)


@pytest.mark.parametrize("url", ENGINES if LONG else ["sqlite", "postgres"], indirect=True)
@pytest.mark.parametrize("act", [one_turn, one_child])
def test_a_wait_costs_the_same_among_many(url: str, world: World, act: Callable[..., None]) -> None:
    """A turn does not depend on earlier questions, nor a child's end on the size of its group."""
    costs = []
    for count in (10, 1_000):
        name = f"{act.__name__}-{count}"
        with tessera.open(url, runtime=world.runtime()) as store:
            names = QueueFixture(store, world).with_queue(name).names(count)
            store.enqueue(queue=name, kind="k", brief={}, task_id=name)
            update = partial(store.update_waits, name, store.claim(name, "worker").fencing_token)
            update(questions=[{"key": key, "text": "?"} for key in names])
            children = [{"task_id": each, "brief": {}, "group": "g"} for each in names if act is one_child]
            update(children=children, groups=["g"], questions=[], suspend=True)
        if url.startswith("postgres") and not costs:  # the larger case then meets outdated statistics
            with psycopg.connect(url, autocommit=True) as connection:
                connection.execute("analyze")
        costs.append(cost_of(url, world, partial(act, name), None))
    assert 0 < costs[1] < 2 * costs[0]
