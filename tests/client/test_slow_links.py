"""Transfers time out on silence, and not because they are slow."""

import asyncio
import inspect
import socket
from dataclasses import replace
from hashlib import sha256
from itertools import count

import pytest

import tessera
from tessera.client.connections import Timeouts
from tessera.client.curl_http import AsyncCurlHttp
from tessera.client.http_messages import Received
from tessera.core.limits import SECOND_US
from tessera.errors import Unavailable
from tests.support.slow_link import slow_link

BLOB = b"x" * (15 << 20)


@pytest.fixture(params=["sync", "async", "sync httpx", "async httpx"])
def call(request, key):
    """A function that calls one method of a new client, without retries."""
    kind = tessera.AsyncClient if "async" in request.param else tessera.Client

    async def finish(result):
        return await result if inspect.isawaitable(result) else result

    async def call(url, method, argument, **options):
        client = kind(url, key, retries=0, use_httpx="httpx" in request.param, **options)
        try:
            return await finish(getattr(client, method)(argument))
        finally:
            await finish(client.close())

    return lambda *args, **options: asyncio.run(call(*args, **options))


@pytest.mark.costly
@pytest.mark.parametrize("call", ["sync"], indirect=True)
def test_an_upload_may_outlast_the_timeout(call, service, monkeypatch):
    monkeypatch.setattr("tessera.client.connections.SILENCE_SECONDS", 5)
    with slow_link(service.url, 2 << 20) as url:
        assert call(url, "put_blob", BLOB) == sha256(BLOB).hexdigest()


def test_a_body_in_buffers_is_not_silence(call, service, monkeypatch):
    monkeypatch.setattr("tessera.client.connections.SILENCE_SECONDS", 0.1)
    monkeypatch.setattr("tessera.client.connections.DRAIN_BYTES_PER_SECOND", 1)
    with slow_link(service.url, 30_000) as url:
        assert call(url, "put_blob", BLOB[:8_000]) == sha256(BLOB[:8_000]).hexdigest()


def test_an_erasure_may_work_for_minutes_before_it_responds(monkeypatch, world):
    """Its first request checks every selected task, so a retry after a timeout would never finish."""

    async def exchange(http, sent):
        assert Timeouts(sent, world.runtime()).response_seconds > 600
        return Received(200, {}, b'{"erased": 1}')

    async def erase():
        async with tessera.AsyncClient("http://127.0.0.1:1") as client:
            return await client.erase_tasks(["t"])

    monkeypatch.setattr(AsyncCurlHttp, "exchange", exchange)
    assert asyncio.run(erase()).erased == 1


def test_a_stalled_upload_times_out(call, monkeypatch):
    monkeypatch.setattr("tessera.client.connections.SILENCE_SECONDS", 0.05)
    monkeypatch.setattr("tessera.client.connections.DRAIN_SECONDS_MAX", 0)
    with socket.create_server(("127.0.0.1", 0)) as deaf, pytest.raises(Unavailable, match="WriteTimeout"):
        call(f"http://127.0.0.1:{deaf.getsockname()[1]}", "put_blob", BLOB)


@pytest.mark.costly
@pytest.mark.parametrize("method", ["put_blob", "get_blob"])
def test_a_transfer_has_an_overall_limit(call, service, owner, world, method):
    argument = BLOB if method == "put_blob" else owner.put_blob(BLOB)
    racing = replace(world.runtime(), elapsed_us=count(step=2_000 * SECOND_US).__next__)
    with slow_link(service.url, 5 << 20) as url, pytest.raises(Unavailable, match="more than 3,600 seconds"):
        call(url, method, argument, runtime=racing)


def test_uploads_that_time_out_together_are_repeated_in_turn(monkeypatch):
    """The link carries only one upload within the time that a proxy allows."""
    uploads = []

    async def exchange(http, sent):
        uploads.append(sent)
        await asyncio.sleep(0)
        is_alone = len(uploads) == 1
        await asyncio.sleep(0.03)
        uploads.pop()
        return Received(201, {}, b'{"task_id": "t"}') if is_alone else Received(408, {}, b"")

    async def enqueue_all():
        async with tessera.AsyncClient("http://127.0.0.1:1") as client:
            return await asyncio.gather(
                *(client.enqueue(queue="q", kind="k", brief="x" * 50_000) for _ in range(6))
            )

    monkeypatch.setattr(AsyncCurlHttp, "exchange", exchange)
    assert asyncio.run(enqueue_all()) == ["t"] * 6


def test_a_worker_shares_a_slow_link_between_its_results(service, owner, key):
    owner.define_queue("slow")
    task_ids = [owner.enqueue(queue="slow", kind="k", brief={}) for _ in range(16)]
    with slow_link(service.url, 3 << 20) as url:
        worker = tessera.Worker("slow", url, key=key, parallel=16)
        worker.handles()(lambda lease, context: "x" * 200_000)
        worker.run(drain=True)

    assert {(task.state, task.attempts) for task in map(owner.task, task_ids)} == {("done", 1)}


@pytest.mark.costly
def test_a_worker_downloads_an_input_only_once(service, owner, key, monkeypatch):
    owner.define_queue("large")
    task_id = owner.enqueue(queue="large", kind="k", brief={"text": "x" * 100_000})
    exchange = AsyncCurlHttp.exchange
    heartbeat_sizes = []

    async def measure(self, sent):
        received = await exchange(self, sent)
        if sent.row.name == "heartbeat":
            heartbeat_sizes.append(len(received.content))
        return received

    async def handler(lease, context):
        context.progress("started")
        while not heartbeat_sizes:
            await asyncio.sleep(0.01)
        return len(context.lease.brief["text"])

    monkeypatch.setattr(AsyncCurlHttp, "exchange", measure)
    worker = tessera.Worker("large", service.url, key=key)
    worker.handles()(handler)
    worker.run(drain=True)

    assert max(heartbeat_sizes) < 1_000
    assert owner.results(task_id)[0].output == 100_000
