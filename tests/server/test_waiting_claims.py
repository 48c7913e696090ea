"""`WaitingClaims` in isolation, with claim attempts that the test completes by hand."""

from __future__ import annotations

import asyncio
from typing import Any

from tessera.access.grants import OWNER
from tessera.queue.models import Claim, Empty
from tessera.server.long_polling import WaitingClaims
from tessera.storage.port import CommitSummary

REQUEST = Claim(worker="w", queue="q", wait_seconds=20)
NOTIFICATION = CommitSummary(ready=frozenset({"q"}))


def test_a_notification_during_an_attempt_is_not_lost() -> None:
    """A task that arrives during an attempt triggers another attempt immediately, not at the next poll."""

    async def scenario() -> tuple[Any, int]:
        tries: list[asyncio.Future[Any]] = []

        async def attempt() -> Any:
            tries.append(asyncio.get_running_loop().create_future())
            return await tries[-1]

        claims = WaitingClaims(lambda caller, request, result: None)
        waiting = asyncio.ensure_future(claims.wait(OWNER, REQUEST, claims.mark(REQUEST), attempt))
        await asyncio.sleep(0)
        claims.on_commit(NOTIFICATION)  # announces a task that another worker gets
        await asyncio.sleep(0)
        claims.on_commit(NOTIFICATION)
        tries[0].set_result(Empty(retry_after_seconds=1))
        for _ in range(5):
            await asyncio.sleep(0)
        assert len(tries) == 2
        tries[1].set_result(Empty(retry_after_seconds=1))  # no new notification, so no retry
        for _ in range(5):
            await asyncio.sleep(0)
        claims.on_commit(NOTIFICATION)
        await asyncio.sleep(0)
        tries[-1].set_result("a lease")
        return await waiting, len(tries)

    assert asyncio.run(scenario()) == ("a lease", 3)
