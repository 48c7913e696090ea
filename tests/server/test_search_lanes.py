"""Searches wait for each other, and leave the readers to other requests."""

import asyncio
import threading

import pytest

from tessera.access.grants import OWNER
from tessera.access.guard import Guarded
from tessera.core.runtime import real_runtime
from tessera.models import AskTask, CountTasks, FindTasks, MatchReflex, Search, SearchNouns
from tessera.search import indexing
from tessera.storage.postgres.engine import PostgresLoopEngine
from tessera.storage.sqlite.guest_engine import GuestEngine
from tessera.storage.sqlite.loop_engine import LoopEngine
from tests.server.asgi_host import Host
from tests.server.peer import in_loop

LONG = [FindTasks(text="a"), CountTasks(text="a")]
SHORT = [Search("a"), SearchNouns("a"), MatchReflex("a"), FindTasks(error="a"), CountTasks(min_priority=0)]


@pytest.mark.costly
@pytest.mark.parametrize("engine_type", [LoopEngine, GuestEngine, PostgresLoopEngine])
@pytest.mark.parametrize(
    ("searches", "others"), [(LONG, SHORT), (LONG + SHORT, [AskTask("t"), FindTasks(state="done")])]
)
@in_loop
async def test_other_reads_end_before_earlier_searches(request, tmp_path, engine_type, searches, others):
    url = request.getfixturevalue("dsn") if engine_type is PostgresLoopEngine else str(tmp_path / "store.db")
    engine = engine_type(url, real_runtime(), asyncio.get_running_loop())
    others_ended = threading.Event()
    search = Guarded(lambda *_: others_ended.wait())
    try:
        waiting = [engine.read(search, OWNER, each) for each in searches * 4]
        for each in others:
            await engine.read(lambda *_: None, OWNER, each)
        assert not any(each.done() for each in waiting)
    finally:
        others_ended.set()
        await asyncio.gather(*waiting)
        engine.close()


@in_loop
async def test_a_task_is_read_while_searches_wait(tmp_path, monkeypatch):
    host = Host(tmp_path / "store.db")
    task_id = host.store.enqueue(queue="q", kind="k", brief={})
    was_read = threading.Event()
    monkeypatch.setattr(indexing, "is_due", lambda *_: not was_read.wait())
    with host.store:
        async with host.app.lifespan():
            await host.call("/v1/counts")  # the key is cached from here on, so requests keep their order
            searches = [asyncio.create_task(host.call("/v1/search", {"query": "a"})) for _ in range(6)]
            try:
                for _ in range(2):
                    assert (await asyncio.create_task(host.call(f"/v1/tasks/{task_id}")))[0] == 200
            finally:
                was_read.set()
            assert [status for status, _ in await asyncio.gather(*searches)] == [200] * 6
