"""Repeating a claim's idempotency key with no kinds withdraws the claim."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from pathlib import Path

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.queue.models import Claim
from tessera.server.long_polling import OpenClaims, WithdrawnError
from tests.server.running import BackgroundCall, RunningService, serving
from tests.support.long_runs import cases
from tests.system.cloudflare.databases import Databases


def check_withdrawal(service: RunningService, path: str) -> None:
    """The first connection stays open, as it can behind a proxy. The task goes to the next waiting worker."""
    queue = service.queue(f"withdrawn-{path}")

    def claim(**fields):
        body = {"queue": queue, "worker": "leaving", **fields}
        return service.post(f"/v1/tasks/{path}", body, headers={"idempotency-key": queue})

    abandoned = BackgroundCall(claim, wait_seconds=20)
    service.until_waiting(1)
    staying = BackgroundCall(service.claim, queue, wait_seconds=20)
    service.until_waiting(2)
    assert claim(kinds=[]).status == 204
    task_id = service.enqueue(queue)

    assert abandoned.result(120).status == 204
    assert (staying.result(120).json["task_id"], staying.result().json["attempts"]) == (task_id, 1)
    service.enqueue(queue)
    assert claim().status == 200, "the idempotency key can be used again"


@pytest.mark.parametrize("path", ["claim", "claim-batch"])
def test_a_withdrawn_claim_leases_nothing(service: RunningService, path: str) -> None:
    check_withdrawal(service, path)


@pytest.mark.external
@cases("engine", "postgres", "d1")
def test_a_claim_is_withdrawn_on_other_engines(request, tmp_path: Path, engine: str) -> None:
    with ExitStack() as stack:
        is_d1 = engine == "d1"
        url = stack.enter_context(Databases()).urls[0] if is_d1 else request.getfixturevalue("dsn")
        with tessera.open(url) as store:
            admin = store.issue_key(name="admin", scopes=["admin"]).key
        service = stack.enter_context(serving(tmp_path, "--store", url))
        service.admin = admin

        check_withdrawal(service, "claim")


def test_a_withdrawal_waits_for_the_attempt_in_progress() -> None:
    """Otherwise the worker would be told that it has no leases just before it gets one."""

    async def scenario() -> None:
        claims = OpenClaims()
        commit = asyncio.Event()
        claim = await claims.open(OWNER, Claim("w", "q", idempotency_key="k"))
        other = await claims.open(OWNER, Claim("w", "q", idempotency_key="other"))
        attempt = asyncio.create_task(claim.attempt(commit.wait))
        withdrawal = asyncio.create_task(claims.open(OWNER, Claim("w", "q", kinds=[], idempotency_key="k")))
        for _ in range(5):
            await asyncio.sleep(0)
        assert not withdrawal.done()
        commit.set()
        await withdrawal

        assert await attempt
        assert await other.attempt(commit.wait)
        with pytest.raises(WithdrawnError):
            await claim.attempt(commit.wait)

    asyncio.run(scenario())
