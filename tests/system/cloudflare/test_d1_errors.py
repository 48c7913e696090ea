"""How a store on D1 responds to Cloudflare's errors, to other writers and to its own failed guards."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from typing import Any

import pytest

import tessera
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable
from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, SECOND_US
from tessera.core.names import VERSION
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.settings import from_environ
from tessera.library import Tessera
from tessera.storage.d1.engine import D1Engine, D1LoopEngine
from tessera.storage.port import Transaction
from tessera.testing import World
from tests.system.cloudflare.databases import Databases
from tests.system.cloudflare.production import Production, Response, d1_error, is_write, production

QUOTA_ERRORS = [
    "Exceeded maximum DB size",
    "Your account has exceeded D1's free tier daily row write limit.",
    "Your account has exceeded D1's free tier daily row read limit.",
    "Your account has exceeded D1's maximum account storage limit",
]
OVERLOADED = "D1 DB is overloaded. Requests queued for too long."


@pytest.fixture(scope="module")
def urls() -> Iterator[list[str]]:
    """A database that the tests share, each with its own queue, and one that stays empty."""
    with Databases(2) as databases:
        yield databases.urls


@pytest.fixture
def cloudflare(urls: list[str]) -> Iterator[Production]:
    with production(urls[0]) as proxy:
        yield proxy


@pytest.fixture
def runtime(world: World) -> Runtime:
    """A runtime whose retry pauses advance its monotonic clock instead of taking time."""

    def pause(_shortest: float, longest: float) -> float:
        world.pass_seconds(longest)
        return 0

    return replace(real_runtime(), elapsed_us=lambda: world.elapsed_us, uniform=pause)


@pytest.fixture
def queue(request: pytest.FixtureRequest, other: Tessera) -> str:
    name = f"q{abs(hash(request.node.name))}"
    other.define_queue(name)
    return name


@pytest.fixture
def store(cloudflare: Production, runtime: Runtime) -> Iterator[Tessera]:
    with tessera.open(cloudflare.url, runtime=runtime) as store:
        cloudflare.requests = 0
        yield store


@pytest.fixture
def engine(cloudflare: Production, runtime: Runtime) -> Iterator[D1Engine]:
    with closing(D1Engine(cloudflare.url, runtime)) as engine:
        yield engine


@pytest.fixture(scope="module")
def other(urls: list[str]) -> Iterator[Tessera]:
    """Another process on the same store, which does not use the proxy."""
    with tessera.open(urls[0]) as store:
        yield store


def test_requests_name_their_user_agent(cloudflare: Production, store: Tessera) -> None:
    """Cloudflare's Browser Integrity Check challenges requests without one."""
    assert cloudflare.user_agents == {f"tessera/{VERSION}"}


@pytest.mark.parametrize("message", QUOTA_ERRORS)
def test_a_quota_error_is_reported_immediately(cloudflare, store, queue, message) -> None:
    """The write is sent once, is known to have changed nothing, and the error gives Cloudflare's reason."""
    cloudflare.intercept = lambda body: d1_error(message) if b"insert into" in body else None

    with pytest.raises(Unavailable, match=message) as error:
        store.enqueue(queue=queue, kind="k", brief={})
    assert error.value.definite
    assert cloudflare.requests == 2


def test_a_size_error_from_d1_is_not_retried(cloudflare, store, queue) -> None:
    too_large = d1_error("Serialized RPC arguments or return values are limited to 32MiB")
    cloudflare.intercept = lambda body: too_large if is_write(body) else None

    with pytest.raises(InvalidRequest, match="too large for one D1 transaction"):
        store.enqueue(queue=queue, kind="k", brief={})
    assert cloudflare.requests == 2


@pytest.mark.parametrize(("fails", "definite"), [(b"lost mark", True), (b"insert into marks", False)])
def test_an_outage_is_not_reported_as_contention(cloudflare, store, queue, fails, definite) -> None:
    """The error gives D1's reason. It is definite if the write could be looked up afterwards."""
    cloudflare.intercept = lambda body: d1_error(OVERLOADED) if fails in body else None

    with pytest.raises(Unavailable, match=OVERLOADED) as error:
        store.enqueue(queue=queue, kind="k", brief={})
    assert error.value.definite == definite
    assert cloudflare.requests < 45


@pytest.mark.parametrize(
    ("response", "reason"),
    [(d1_error(QUOTA_ERRORS[0]), QUOTA_ERRORS[0]), (d1_error(OVERLOADED), OVERLOADED), ((429, b""), "429")],
)
def test_a_failing_migration_gives_up(urls, runtime, world, response, reason) -> None:
    """A migration backs off while reads succeed and writes fail, and then reports the reason."""
    with production(urls[1]) as cloudflare:

        def fail_writes(body: bytes) -> Response | None:
            if cloudflare.requests > 50:
                return 400, b""
            return response if b"create table" in body.lower() else None

        cloudflare.intercept = fail_writes
        with pytest.raises(Unavailable, match=reason):
            tessera.open(cloudflare.url, runtime=runtime)
    assert world.elapsed_us < 2 * DATABASE_WAIT_SECONDS_MAX * SECOND_US


def test_an_operation_cannot_commit_after_catching_a_failed_read(cloudflare, engine) -> None:
    """A schedule, for example, skips its slot if enqueueing fails. An outage must not cause that."""

    def operation(tx: Transaction, _runtime: Runtime) -> None:
        try:
            tx.one("record_head", store="s", key="unreadable")
        except TesseraError:
            tx.write("set_meta", name="skipped", value=1)

    cloudflare.intercept = lambda body: d1_error(QUOTA_ERRORS[2]) if b"unreadable" in body else None
    with pytest.raises(Unavailable, match="daily row read limit"):
        engine.submit(operation).result()


def test_a_failed_guard_without_other_writers_is_not_contention(engine) -> None:
    def operation(tx: Transaction, _runtime: Runtime) -> None:
        tx.write("promote_tasks", serials="[-1]")

    with pytest.raises(TesseraError, match=r"\(promote_tasks\) although the rows it read did not") as error:
        engine.submit(operation).result()
    assert (error.value.code, error.value.definite) == ("internal", True)


def test_real_contention_is_reported(cloudflare, store, other, queue) -> None:
    """Another process changes the queue's settings before every attempt to commit."""
    weights = itertools.count(2)

    def interfere(body: bytes) -> None:
        if is_write(body):
            other.define_queue(queue, weight=next(weights))

    cloudflare.intercept = interfere
    with pytest.raises(Unavailable, match="kept conflicting"):
        store.enqueue(queue=queue, kind="k", brief={})
    assert other.counts().queues[queue].ready == 0


def test_a_slow_operation_is_retried_after_a_conflict(cloudflare, store, other, queue, world) -> None:
    """The time spent on the first attempt does not count against the retry budget."""

    def interfere(body: bytes) -> None:
        if is_write(body) and not world.elapsed_us:
            world.pass_seconds(2 * DATABASE_WAIT_SECONDS_MAX)
            other.define_queue(queue, weight=2)

    cloudflare.intercept = interfere
    assert other.task(store.enqueue(queue=queue, kind="k", brief={})).state == "ready"


@pytest.mark.parametrize("as_write", [False, True])
@pytest.mark.parametrize("related", [False, True])
def test_reads_that_depend_on_the_time_survive_other_writers(
    cloudflare, engine, other, queue, as_write, related
) -> None:
    """Every attempt has a new time, and another process commits before every request."""

    def operation(tx: Transaction, _runtime: Runtime) -> tuple[int, int]:
        [counted] = (row.ready for row in tx.all("counts") if row.name == queue)
        [ready] = (row.ready for row in tx.all("health", now=tx.now) if row.name == queue)
        return counted, ready

    def interfere(_body: bytes) -> None:
        if related and (not as_write or cloudflare.requests < 8):
            other.enqueue(queue=queue, kind="k", brief={})
        else:
            other.publish_feed("unrelated", {})

    cloudflare.intercept = interfere
    found: Any = engine.submit(operation).result() if as_write else engine.read(operation)
    assert found[0] == found[1]


def test_text_with_control_characters_compares_equal(store, queue) -> None:
    """Python and SQLite must escape a text identically, or a row would seem to change on every attempt."""
    text = "a\b\f\x01\x1f\x7f\"'\\;,\n\u2028\U0001f600"
    store.define_bucket(queue, text)

    assert store.define_bucket(queue, f"{text}!").description == f"{text}!"


def test_a_service_on_d1_reaps_less_often_by_default() -> None:
    """Each reaper run costs requests and written rows, even when there is nothing to do."""
    on_d1 = {"TESSERA_STORE": "d1://example.com/DB"}

    assert from_environ(on_d1).reap_seconds == 30
    assert from_environ(on_d1 | {"TESSERA_REAP_SECONDS": "5"}).reap_seconds == 5
    assert from_environ({}).reap_seconds == 5


def test_a_commit_before_the_first_poll_is_announced(urls: list[str], other: Tessera, monkeypatch) -> None:
    """Otherwise, a request that starts waiting just after the service starts would miss the change."""
    monkeypatch.setattr("tessera.storage.d1.engine.D1_CHANGE_POLL_SECONDS", 0.05)

    async def scenario() -> None:
        announced = asyncio.Event()
        with closing(D1LoopEngine(urls[0], real_runtime(), asyncio.get_running_loop())) as engine:
            other.define_queue("early")
            engine.watch(lambda summary: announced.set() if summary.foreign else None)
            await asyncio.wait_for(announced.wait(), 10)

    asyncio.run(scenario())


def test_a_read_whose_rows_keep_changing_is_retried_until_the_deadline(urls, runtime) -> None:
    def newest(tx: Transaction, _: Runtime, writes: Iterator[int]) -> bytes:
        serial = tx.all("tasks_page", after=0, limit=1_000)[-1].serial
        if next(writes, None) is not None:
            other.enqueue(queue="changing", kind="k", brief={})
        return tx.one("brief_of", serial=serial).brief

    with tessera.open(urls[0]) as other, closing(D1Engine(urls[0], runtime)) as engine:
        other.define_queue("changing")
        other.enqueue(queue="changing", kind="k", brief={})
        assert engine.read(newest, iter(range(12))) == b"{}"
        with pytest.raises(Unavailable, match="kept changing"):
            engine.read(newest, iter(range(100)))
