"""Django's connections are released around attempts and steps, unless the application still needs them."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg
import pytest
from asgiref.sync import sync_to_async
from django.db import connection, connections, transaction
from django.db.migrations.recorder import MigrationRecorder

from tessera.testing import run_handler
from tests.durable.django_project import in_orm_thread, postgres_settings, project, query, sqlite_settings

pytestmark = [pytest.mark.external, pytest.mark.empty_database]
POOL = {"min_size": 1, "max_size": 1, "timeout": 10}


@pytest.fixture
def configure(dsn):
    with ExitStack() as stack:
        yield lambda pool=None, **more: stack.enter_context(project(postgres_settings(dsn, pool=pool) | more))


def backend():
    return query("select pg_backend_pid()")


def is_released():
    return connection.connection is None


def with_workaround():
    try:
        return backend()
    finally:
        connections.close_all()


def in_own_thread():
    with ThreadPoolExecutor() as pool:
        return pool.submit(backend).result()


def synchronous(context):
    backend()
    context.options(timeout=60).step("in a thread", backend)
    context.step("inline", backend)
    context.step("own thread", in_own_thread)
    context.step("own loop", lambda: sync_to_async(backend)())
    context.step("workaround", with_workaround)
    backend()


async def asynchronous(context):
    await sync_to_async(backend)()
    await context.step("in a thread", backend)
    await context.step("ORM", sync_to_async(backend))
    await context.step("any thread", sync_to_async(backend, thread_sensitive=False))
    await asyncio.gather(*(context.step(f"job {n}", asyncio.to_thread, backend) for n in range(4)))
    await sync_to_async(backend)()


def failing(context):
    try:
        context.options(retries=0).step("fail", query, "select 1 / 0")
    finally:
        context.options(timeout=60).step("clean up", backend)
        backend()


@pytest.mark.parametrize("flow", [synchronous, asynchronous, failing])
def test_a_pool_of_one_connection_is_enough(pipeline, configure, flow):
    configure(POOL)

    task = pipeline.start(flow, retries=0)

    assert "division by zero" in task.last_error if flow is failing else task.state == "done"
    assert backend()


def test_plain_handlers_release_their_connections(configure):
    async def on_loop(lease, context):
        return await sync_to_async(backend)()

    configure(POOL)

    assert run_handler(lambda lease, context: backend(), {}).result == run_handler(on_loop, {}).result
    assert backend()


@pytest.mark.parametrize(("age", "sessions"), [(0, 2), (None, 1)])
def test_the_maximum_age_applies_until_the_thread_ends(pipeline, configure, age, sessions):
    def flow(context):
        used.append(connections["default"])
        return len({context.step("one", backend), context.step("two", backend)})

    used = []
    configure(CONN_MAX_AGE=age)
    pipeline.start(flow)

    assert pipeline.result == sessions
    assert used[0].connection is None


@pytest.mark.parametrize(
    ("options", "failures"),
    [({}, 0), ({"CONN_MAX_AGE": None}, 1), ({"CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True}, 0)],
)
def test_the_async_orm_recovers_from_a_dropped_connection(configure, dsn, options, failures):
    async def handler(lease, context):
        return await sync_to_async(backend)()

    configure(**options)
    with psycopg.connect(dsn) as admin:
        admin.execute("select pg_terminate_backend(%s, 10000)", [run_handler(handler, {}).result])

    assert len(run_handler(handler, {}).errors) == failures


@pytest.mark.parametrize(
    "statement",
    [
        "select pg_advisory_lock(1)",
        "create temporary table scratch (n int)",
        "select 1 into temp scratch",
        "SET search_path = tenant",
        "select 1; set search_path = tenant",
        "select setseed(0)",
    ],
)
@pytest.mark.parametrize("is_async", [False, True])
def test_session_state_lasts_for_the_attempt(pipeline, configure, statement, is_async):
    def set_up():
        query(statement)
        return backend()

    def flow(context):
        return context.step("set up", set_up) == context.step("use", backend)

    async def async_flow(context):
        first = await context.step("set up", sync_to_async(set_up))
        return first == await context.step("use", sync_to_async(backend))

    configure()
    pipeline.start(async_flow if is_async else flow)

    assert pipeline.result is True
    assert in_orm_thread(is_released)


def test_session_state_does_not_return_to_the_pool(configure):
    configure(POOL)
    run_handler(lambda lease, context: query("set search_path = tenant"), {})

    assert query("show search_path") != "tenant"


def rows():
    return MigrationRecorder.Migration.objects.all()


def iterating(context):
    return sum(context.step(row.name, query, "select 1") for row in rows().iterator(chunk_size=1))


async def iterating_async(context):
    one = sync_to_async(query)
    return sum([await context.step(row.name, one, "select 1") async for row in rows().aiterator(1)])


def with_a_cursor(context):
    with connection.cursor() as cursor:
        context.step("other", query, "select 1")
        return cursor.execute("select 3").fetchone()[0]


def with_the_driver(context):
    rows().count()
    driver = connection.connection
    context.step("other", query, "select 1")
    return driver.execute("select 3").fetchone()[0]


def in_atomic(context):
    with transaction.atomic():
        rows().update(app="new")
        context.step("other", query, "select 1")
    return rows().filter(app="new").count()


def without_autocommit(context):
    transaction.set_autocommit(False)
    rows().update(app="new")
    context.step("other", query, "select 1")
    transaction.commit()
    return rows().filter(app="new").count()


@pytest.mark.parametrize("engine", ["postgres", "file", "memory"])
@pytest.mark.parametrize(
    "flow", [iterating, iterating_async, with_a_cursor, with_the_driver, in_atomic, without_autocommit]
)
def test_a_connection_in_use_stays_open(pipeline, dsn, tmp_path, flow, engine):
    path = tmp_path / "db" if engine == "file" else f"file:{flow.__name__}?mode=memory&cache=shared"
    with project(postgres_settings(dsn) if engine == "postgres" else sqlite_settings(path)):
        for name in "abc":
            MigrationRecorder(connection).record_applied("shop", name)
        pipeline.start(flow, retries=0)

    assert pipeline.result == 3
    assert pipeline.doubts == []


def test_a_shared_connection_is_left_to_its_owner(pipeline, configure):
    def flow(context):
        connections["default"] = shared
        return context.step("read", backend)

    configure()
    shared = connections["default"]
    shared.inc_thread_sharing()
    pipeline.start(flow)

    assert pipeline.result == backend()


def test_a_step_does_not_wait_for_the_slow_query_of_another(pipeline, configure):
    async def flow(context):
        await asyncio.gather(context.step("slow", sync_to_async(done.wait), 60), others(context))

    async def others(context):
        await context.step("first", asyncio.sleep, 0)
        await context.step("second", done.set)

    done = threading.Event()
    configure()
    task = pipeline.start(flow)

    assert [each.output for each in pipeline.store.steps(task.task_id).steps if each.name == "slow"] == [True]
