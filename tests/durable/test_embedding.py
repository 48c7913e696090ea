"""An app's worker and handles inside another program: shutdown, outages, event loops and traces."""

from __future__ import annotations

import asyncio
import gc
import re
import sys
from pathlib import Path
from types import ModuleType

import httpx
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import tessera
from tessera.core.errors import TaskFailed, Unauthorized, Unavailable
from tessera.testing import temporary_store
from tessera.testing.postgres import Server, on_database
from tests.cli.conftest import Outage
from tests.support.waiting import until

pytestmark = pytest.mark.external


GUIDE = Path(__file__).parents[2] / "docs/guides/web-apps.md"


@pytest.fixture
def app():
    with temporary_store() as store:
        yield tessera.App(store)


def one() -> int:
    return 1


def test_the_fastapi_recipe_finishes_a_call_during_shutdown(app, monkeypatch, caplog) -> None:
    caplog.set_level("INFO", "tessera.worker")
    monkeypatch.setitem(sys.modules, "recipe", recipe := ModuleType("recipe"))
    calls, in_step = [], asyncio.Event()

    async def provider(request):
        calls.append(await request.text())
        if "Summarise" in calls[-1]:
            in_step.set()
            await asyncio.to_thread(until, lambda: "stopping" in caplog.text)
        return web.json_response({"choices": [{"message": {"content": "short"}}]})

    async def main():
        async with RawTestServer(provider) as server:
            monkeypatch.setenv("OPENAI_BASE_URL", str(server.make_url("/")))
            monkeypatch.setenv("OPENAI_API_KEY", "none")
            exec(re.findall(r"# web.py\n(.*?)```", GUIDE.read_text(), re.DOTALL)[0], vars(recipe))
            client = httpx.AsyncClient(transport=httpx.ASGITransport(recipe.api))
            with recipe.app.using(app.store):
                async with recipe.api.router.lifespan_context(recipe.api), client:
                    response = await client.post("http://localhost/summaries?text=long")
                    await asyncio.wait_for(in_step.wait(), 60)
        return response.json()["task_id"]

    assert (app.store.result(asyncio.run(main())), len(calls)) == ("short", 2)


def test_the_grace_period_bounds_a_shutdown(app) -> None:
    started = []

    async def forever():
        started.append(1)
        await asyncio.Event().wait()

    @app.task
    async def hang(context):
        await context.step("forever", forever)

    async def cancel(times, grace_seconds):
        started.clear()
        serving = asyncio.create_task(app.serve(grace_seconds=grace_seconds))
        await asyncio.to_thread(until, lambda: started)
        for _ in range(times):
            serving.cancel()
            await asyncio.sleep(0)
        await asyncio.wait([serving], timeout=40)
        assert serving.cancelled()

    handle = hang.enqueue()
    with app.background(grace_seconds=0):
        until(lambda: started)
    asyncio.run(cancel(1, 0))
    asyncio.run(cancel(2, 3_600))
    task = app.store.task(handle.task_id)
    assert (task.state, task.attempts, task.failures) == ("ready", 3, 0)


def test_workers_and_results_wait_for_the_store(app, monkeypatch) -> None:
    monkeypatch.setattr("tessera.worker.outages.RETRY_SECONDS", 0)
    handle, outage = app.task(one).enqueue(), Outage(app.store.door)
    with app.using(tessera.Tessera(outage)):
        outage.times = 10
        asyncio.run(app.serve(drain=True))
        outage.times = 10
        app.work(drain=True)
        for result in (handle.result, lambda timeout: asyncio.run(handle.result_async(timeout))):
            outage.times = 3
            assert result(60) == 1
            outage.times = -1
            with pytest.raises(TimeoutError, match="could not read task"):
                result(0.01)


def test_permanent_errors_are_not_waited_for(app, tmp_path) -> None:
    handle = app.task(one).enqueue()
    (closed := tessera.open(tmp_path / "a.db")).close()
    with app.using(closed), pytest.raises(Unavailable, match="closed"):
        handle.result(5)
    with pytest.raises(Unavailable, match="does not exist"):
        tessera.App(tmp_path / "missing/a.db").task(one).handle("t").result(5)
    with pytest.raises(Unauthorized), app.using(tmp_path / "a.db", key="wrong"):
        app.work()


@pytest.mark.external
def test_a_worker_waits_for_postgres_but_not_for_a_rejection(caplog) -> None:
    async def main():
        worker = tessera.Worker("q", server.dsn)
        worker.handles()(lambda lease, context: 1)
        serving = asyncio.create_task(worker.serve(once=True))
        await asyncio.to_thread(until, lambda: "waiting for the store" in caplog.text)
        server.start()
        await serving

    with Server() as server:
        with tessera.open(server.dsn) as store:
            store.define_queue("q")
            store.enqueue(queue="q", kind="k", brief={})
        with pytest.raises(Unavailable, match="does not exist"):
            tessera.App(on_database(server.dsn, "missing")).task(one).handle("t").result(5)
        server.end()
        asyncio.run(main())


def test_result_on_the_workers_loop_says_to_await(app, monkeypatch) -> None:
    monkeypatch.setattr("tessera.durable.handle.UNCLAIMED_SECONDS", 0)
    task = app.task(one)

    async def main():
        serving = asyncio.create_task(app.serve())
        await task.enqueue()
        handle = task.enqueue()
        with pytest.raises(RuntimeError, match="use `await handle`"):
            handle.result(30)
        assert await handle == handle.result() == 1
        serving.cancel()
        await asyncio.wait([serving])

    asyncio.run(main())


def test_an_object_of_another_loop_gets_a_hint(app) -> None:
    shared = asyncio.Event()
    with pytest.raises(TimeoutError):
        asyncio.run(asyncio.wait_for(shared.wait(), 0.001))

    @app.task(retries=0)
    async def use(context):
        await context.step("wait", shared.wait)

    with app.background(), pytest.raises(TaskFailed, match=r"Run `app.serve\(\)`"):
        use.enqueue().result(60)


def test_steps_and_children_are_traced_under_their_task(app, monkeypatch) -> None:
    provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)

    @app.task(retries=0)
    def child(context, text: str):
        context.step("parse", int, text)

    @app.task
    async def parent(context):
        await context.step("one", one)
        await context.map(child, ["private"])

    with provider.get_tracer("test").start_as_current_span("producer"):
        parent.enqueue()
    app.work(drain=True)

    spans = exporter.get_finished_spans()
    names = {
        span.context.span_id: span.attributes.get("tessera.step")
        or span.attributes.get("tessera.kind", span.name)
        for span in spans
    }
    assert sorted(
        (names[span.parent.span_id], names[span.context.span_id], span.status.is_ok)
        for span in spans
        if span.parent
    ) == [
        ("child", "parse", False),
        ("parent", "child", False),
        ("parent", "one", True),
        ("producer", "parent", False),
        ("producer", "parent", True),
    ]
    assert not any("private" in span.to_json() for span in spans)


def test_a_store_outlives_its_app_and_closes_when_it_is_dropped(tmp_path):
    app = tessera.App(tmp_path / "store.db")
    store, closer = app.store, app._connection._closer
    del app
    gc.collect()
    assert store.define_queue("q").name == "q"

    del store
    gc.collect()
    assert not closer.alive
