"""The claim in a `submit_and_claim` request never overtakes other claims, and never costs its submits."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.claims.local_log import LOCAL
from tessera.core.runtime import real_runtime
from tessera.core.settings import Settings
from tessera.queue.models import ClaimBatch, Submit, SubmitAndClaim
from tessera.server.http.request import ClientDisconnected
from tessera.server.http.routes import Routes
from tessera.server.long_polling import LongPolling
from tessera.server.notifier import Notifier
from tessera.server.telemetry.metrics import Metrics
from tessera.server.throttling import CONCURRENT_CLAIMS
from tessera.storage.sqlite.loop_engine import LoopEngine
from tests.server.running import RunningService, read_reply, serving

TARGETS = Routes(OPERATIONS.values()).by_verb()


@pytest.fixture
def path(tmp_path: Path) -> str:
    """A store with the tasks `t0` to `t3`, of which `t0` is leased."""
    with tessera.open(str(tmp_path / "store.db")) as store:
        store.define_queue("q")
        store.enqueue_batch({"queue": "q", "kind": "k", "brief": {}, "task_id": f"t{n}"} for n in range(4))
        store.claim("q", "w")
    return str(tmp_path / "store.db")


@asynccontextmanager
async def polling_on(path: str) -> AsyncIterator[LongPolling]:
    engine = LoopEngine(path, real_runtime(), asyncio.get_running_loop())
    polling = LongPolling(engine, Settings(store=path), real_runtime(), Notifier(), Metrics(), LOCAL)
    engine.watch(polling.on_commit)
    try:
        async with asyncio.timeout(120):
            yield polling
    finally:
        polling.stop()
        engine.close()


def chain(
    polling: LongPolling, task_id: str, key: str | None = None, gone: Callable[[], bool] = bool
) -> Awaitable[Any]:
    request = SubmitAndClaim([Submit(task_id, 1, idempotency_key=task_id)], "w", "q", idempotency_key=key)
    return polling.submit_and_claim(TARGETS["submit_and_claim"], OWNER, request, gone)


def test_a_busy_or_stopping_service_leases_nothing_new(path: str) -> None:
    """The submits stand, and a repeated request still gets its leases."""

    async def scenario() -> None:
        async with polling_on(path) as polling:
            first = await chain(polling, "t0", "next")
            assert ([lease.task_id for lease in first.leases], polling.admission.running) == (["t1"], 0)
            permit = await polling.admission.acquire("other", CONCURRENT_CLAIMS)
            assert (await chain(polling, "t0", "next")).leases == first.leases
            busy = await chain(polling, "t1")
            assert (busy.results[0].state, busy.leases, busy.retry_after_seconds) == ("done", [], 0)
            polling.admission.release(permit, leased=False)
            polling.stop()
            assert (await chain(polling, "t1")).leases == []

    asyncio.run(scenario())


def test_a_waiting_claim_gets_the_freed_slot(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The commit wakes the waiting claim, without the periodic retry."""
    monkeypatch.setattr("tessera.server.long_polling.WAITERS_TICK_SECONDS", 60)
    with tessera.open(path) as store:
        store.define_limit("q", at_once=1)

    async def scenario() -> None:
        async with polling_on(path) as polling:
            request = ClaimBatch("patient", "q", wait_seconds=30)
            claim = polling.claim(TARGETS["claim_batch"], OWNER, request, asyncio.Event().wait, bool)
            waiting = asyncio.create_task(claim)
            while not polling.has_waiters("q"):
                await asyncio.sleep(0)
            chained = await chain(polling, "t0")
            assert (chained.results[0].state, chained.leases) == ("done", [])
            assert [lease.task_id for lease in (await waiting).leases] == ["t1"]

    asyncio.run(scenario())


def test_a_waiting_claim_gets_a_slot_of_another_queue(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The end of a lease on a shared resource wakes the claim, and the next task of its own queue waits."""
    monkeypatch.setattr("tessera.server.long_polling.WAITERS_TICK_SECONDS", 60)
    with tessera.open(path) as store:
        store.define_queue("other")
        store.define_shared_limit("account", at_once=1)
        store.cancel_tasks(["t1", "t2", "t3"], "not needed")
        for task_id, queue in (("first", "q"), ("second", "q"), ("waiting", "other")):
            store.enqueue(queue=queue, kind="k", brief={}, task_id=task_id, uses=["account"])
        store.claim("q", "w")

    async def scenario() -> None:
        async with polling_on(path) as polling:
            request = ClaimBatch("patient", "other", wait_seconds=30)
            claim = polling.claim(TARGETS["claim_batch"], OWNER, request, asyncio.Event().wait, bool)
            waiting = asyncio.create_task(claim)
            while not polling.has_waiters("other"):
                await asyncio.sleep(0)
            assert (await chain(polling, "first")).leases == []
            assert [lease.task_id for lease in (await waiting).leases] == ["waiting"]

    asyncio.run(scenario())


@pytest.mark.parametrize(("key", "state"), [(None, "ready"), ("next", "leased")])
def test_a_disconnected_client_keeps_only_leases_that_it_can_find(path: str, key: str, state: str) -> None:
    """The client leaves while its request runs."""

    async def scenario() -> None:
        async with polling_on(path) as polling:
            with pytest.raises(ClientDisconnected):
                await chain(polling, "t0", key, iter((False, True)).__next__)

    asyncio.run(scenario())
    with tessera.open(path) as store:
        assert (store.task("t0").state, store.task("t1").state) == ("done", state)
        assert store.task("t1").fencing_token == 1


def test_a_cached_head_keeps_the_checks(service: RunningService) -> None:
    """On one connection, batches are accepted, and a duplicate field is still rejected."""
    service.queue("cached")
    submits = [{"task_id": "absent", "fencing_token": 1, "idempotency_key": key} for key in "ab"]
    body = json.dumps({"submits": submits, "queue": "cached", "worker": "w"})
    twice = body.replace('"worker"', '"worker": "v", "worker"')
    statuses = []
    with service.raw() as connection:
        for text in (body, body, twice):
            head = f"POST /v1/leases/submit-and-claim HTTP/1.1\r\nHost: 127.0.0.1:{service.port}\r\n"
            head += f"Authorization: Bearer {service.admin}\r\nContent-Type: application/json\r\n"
            connection.sendall(f"{head}Content-Length: {len(text)}\r\n\r\n{text}".encode())
            statuses.append(read_reply(connection).status)
    assert statuses == [200, 200, 400]


def test_the_rate_limit_stops_only_the_claim(tmp_path: Path) -> None:
    """Small and large requests share the key's rate limit with ordinary claims."""
    with serving(tmp_path, TESSERA_CLAIMS_PER_MINUTE="3") as service:
        service.queue("q")
        for _ in range(6):
            service.enqueue("q")
        batch = {"queue": "q", "worker": "w", "limit": 2}
        held = service.post("/v1/tasks/claim-batch", batch).json["leases"]
        counts = []
        for output in ("", "x" * 100_000) * 2:
            task_id = held.pop()["task_id"]
            submit = {"task_id": task_id, "fencing_token": 1, "output": output, "idempotency_key": task_id}
            body = {"submits": [submit], "queue": "q", "worker": "w"}
            reply = service.post("/v1/leases/submit-and-claim", body).json
            assert (reply["results"][0]["state"], reply["retry_after_seconds"]) == ("done", 0)
            held += reply["leases"]
            counts.append(len(reply["leases"]))
        assert counts == [1, 1, 0, 0]
        assert service.claim("q").code == "rate_limited"
