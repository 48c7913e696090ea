"""The ASGI application, called directly, as servers and middleware of all kinds may call it."""

import asyncio
import json
import threading

import pytest

import tessera
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.server.http import request
from tessera.server.http.request import Request
from tessera.server.service import Service
from tests.server.asgi_host import Host
from tests.server.peer import in_loop

TASK = {"queue": "q", "kind": "k", "brief": {}}
CLAIM = {"queue": "q", "worker": "w"}


@pytest.fixture
def host(tmp_path):
    host = Host(tmp_path / "store.db")
    with host.store:
        yield host


@pytest.mark.parametrize(
    ("path", "raw_path", "roots", "expected"),
    [
        ("/t/v1/a/b", b"/t/v1/a%2Fb", ("/t", ""), "/v1/a%2Fb"),
        ("/api/t/v1/a/b", b"/api/t/v1/a%2Fb", ("/api/t", "/api"), "/v1/a%2Fb"),  # uvicorn --root-path
        ("/t/v1/a/b", b"/t/v1/a%2Fb", ("/api/t", "/api"), "/v1/a%2Fb"),  # FastAPI(root_path=...)
        ("/v1/a/b", b"/t/v1/a%2Fb", ("/t", ""), "/v1/a%2Fb"),  # a router that strips the mount point
        ("/é t/v1", b"/%c3%a9%20t/v1", ("/é t", ""), "/v1"),
        ("/v1/a b", None, ("/v", ""), "/v1/a%20b"),
        ("/t", b"/t", ("/t", ""), "/"),
        ("/t/board", b"/t/admin", ("/t", ""), "/board"),  # rewritten by middleware
    ],
)
def test_the_path_below_the_mount_point(path, raw_path, roots, expected):
    scope = dict(method="GET", path=path, raw_path=raw_path, query_string=b"", headers=[])
    scope["root_path"], scope["app_root_path"] = roots

    assert Request(scope, None).path == expected


@pytest.mark.parametrize("name", ["alert", "port"])
def test_a_setting_without_effect_is_refused(tmp_path, name):
    with pytest.raises(InvalidRequest, match=f"no setting '{name}'"):
        tessera.asgi_app(tmp_path / "store.db", **{name: "1"})


@in_loop
async def test_a_forgotten_lifespan_is_explained(host):
    status, body = await host.call("/healthz")

    assert status == 503
    assert b"lifespan=service.lifespan" in body


@in_loop
async def test_the_lifespan_can_repeat_and_leaves_nothing_running(host):
    threads = set(threading.enumerate())
    for _ in range(2):
        incoming = asyncio.Queue()
        outgoing = asyncio.Queue()
        lifespan = asyncio.create_task(host.app({"type": "lifespan"}, incoming.get, outgoing.put))
        await incoming.put({"type": "lifespan.startup"})
        assert await outgoing.get() == {"type": "lifespan.startup.complete"}
        stream = asyncio.create_task(host.call("/v1/events?follow=true"))
        assert (await host.call("/board"))[0] == 200
        assert (await host.call("/v1/tasks", TASK))[0] == 201

        await incoming.put({"type": "lifespan.shutdown"})
        await lifespan

        assert await outgoing.get() == {"type": "lifespan.shutdown.complete"}
        assert (await stream)[0] == 200
        assert asyncio.all_tasks() == {asyncio.current_task()}
        assert set(threading.enumerate()) <= threads


@in_loop
async def test_a_store_that_cannot_be_opened_fails_the_startup(tmp_path):
    (tmp_path / "text").write_text("not a store" * 100)
    incoming = asyncio.Queue()
    outgoing = asyncio.Queue()
    await incoming.put({"type": "lifespan.startup"})

    with pytest.raises(Unavailable):
        await tessera.asgi_app(tmp_path / "text")({"type": "lifespan"}, incoming.get, outgoing.put)

    assert (await outgoing.get())["type"] == "lifespan.startup.failed"


@in_loop
async def test_the_application_can_write_to_the_store_while_it_blocks_the_loop(host):
    async with host.app.lifespan():
        requests = asyncio.gather(*(host.call("/v1/tasks", TASK) for _ in range(10)))
        for _ in range(30):
            host.store.enqueue(**TASK)
            await asyncio.sleep(0)

        assert {status for status, _ in await requests} == {201}
    assert host.store.counts().queues["q"].ready == 40


@in_loop
async def test_a_cancelled_claim_keeps_no_lease(host):
    host.store.enqueue(**TASK)
    async with host.app.lifespan():
        await host.call("/v1/queues")  # caches the key
        claim = asyncio.create_task(host.call("/v1/tasks/claim", CLAIM))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        claim.cancel()

    assert host.store.claim("q", worker="next").fencing_token == 2


@in_loop
async def test_middleware_may_replay_or_reject_the_body(host):
    async def replay():
        return {"type": "http.request", "body": json.dumps({**CLAIM, "wait_seconds": 0.01}).encode()}

    async def reject():
        raise OverflowError

    async with host.app.lifespan():
        assert (await host.call("/v1/tasks/claim", {}, receive=replay))[0] == 204
        with pytest.raises(OverflowError):
            await host.call("/v1/tasks", TASK, receive=reject)


@in_loop
async def test_a_stream_ends_if_its_client_stops_reading(host, monkeypatch):
    monkeypatch.setattr(request, "WRITE_SECONDS_MAX", 0.01)
    unread = asyncio.Queue(maxsize=1)
    async with host.app.lifespan():
        await host.call("/v1/events?follow=true", send=unread.put)

    assert unread.get_nowait()["status"] == 200


@in_loop
async def test_the_applications_log_gets_no_key(host, monkeypatch, caplog):
    monkeypatch.setattr(Service, "_route", lambda *_: int(host.key))
    async with host.app.lifespan():
        assert (await host.call("/v1/queues"))[0] == 500

    assert "ValueError" in caplog.text
    assert host.key not in caplog.text
