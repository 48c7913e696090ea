"""`WaitingClaims` in isolation, with claim attempts that the test completes by hand."""

from __future__ import annotations

import asyncio
from typing import Any

from tessera.access.grants import OWNER, Caller
from tessera.queue.models import Claim, Empty
from tessera.service.waiting_claims import WaitingClaims
from tessera.storage.port import CommitSummary

ASK = Claim(worker="w", queue="q", wait_seconds=20)
NEWS = CommitSummary(ready=frozenset({"q"}))


def test_news_that_meets_a_try_under_way_is_not_lost() -> None:
    """A task that arrives during an attempt triggers another attempt immediately, not at the next poll."""

    async def scene() -> tuple[Any, int]:
        tries: list[asyncio.Future[Any]] = []

        async def attempt(caller: Caller, ask: Claim) -> Any:
            tries.append(asyncio.get_running_loop().create_future())
            return await tries[-1]

        room = WaitingClaims(attempt, lambda caller, ask, answer: None)
        waiting = asyncio.ensure_future(room.wait(OWNER, ASK, room.mark(ASK)))
        await asyncio.sleep(0)
        room.on_commit(NEWS)  # of a task that somebody else gets
        await asyncio.sleep(0)
        room.on_commit(NEWS)
        tries[0].set_result(Empty(retry_after_seconds=1))
        for _ in range(5):
            await asyncio.sleep(0)
        assert len(tries) == 2
        tries[1].set_result(Empty(retry_after_seconds=1))  # no more news, so no more tries
        for _ in range(5):
            await asyncio.sleep(0)
        room.on_commit(NEWS)
        await asyncio.sleep(0)
        tries[-1].set_result("a lease")
        return await waiting, len(tries)

    assert asyncio.run(scene()) == ("a lease", 3)
