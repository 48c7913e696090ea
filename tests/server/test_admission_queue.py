"""The admission queue: which claims are admitted, queued or rejected."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tessera.core.errors import RateLimited, Unavailable
from tessera.core.runtime import real_runtime
from tessera.server.admission import FULL, LATE, AdmissionQueue
from tessera.server.throttling import CONCURRENT_CLAIMS
from tessera.storage.metrics import EngineMetrics


def run_scenario(
    scenario: Callable[[AdmissionQueue], Awaitable[Any]], *, pending: int = 100, seconds: float = 5
) -> Any:
    """Run a scenario against a new admission queue."""

    async def main() -> Any:
        async with asyncio.timeout(120):
            return await scenario(AdmissionQueue(real_runtime(), EngineMetrics(), pending, seconds, None))

    return asyncio.run(main())


async def fill_permits(gate: AdmissionQueue) -> list[Any]:
    """Acquire permits up to the concurrency limit."""
    return [await gate.acquire("k", 1) for _ in range(CONCURRENT_CLAIMS)]


async def queue_claim(gate: AdmissionQueue, key: str, claims: int = 1) -> asyncio.Task[Any]:
    """Queue a claim."""
    task = asyncio.create_task(gate.acquire(key, claims))
    await asyncio.sleep(0)
    return task


def test_keys_take_turns() -> None:
    """Keys are admitted alternately, however many claims each has queued."""

    async def scenario(gate: AdmissionQueue) -> list[str]:
        inside = await fill_permits(gate)
        order: list[str] = []
        for key in ["many"] * 10 + ["few"] * 2:
            (await queue_claim(gate, key)).add_done_callback(lambda _, key=key: order.append(key))
        assert (gate.running, gate.queued) == (CONCURRENT_CLAIMS, 12)
        for turn in inside[:6]:
            gate.release(turn, leased=True)
            await asyncio.sleep(0.001)
        return list(order)

    assert run_scenario(scenario) == ["many", "few", "many", "few", "many", "many"]


def test_a_full_queue_rejects_with_a_retry_delay() -> None:
    """A full queue rejects claims with a retry delay, except those that are already long polling."""

    async def scenario(gate: AdmissionQueue) -> None:
        inside = await fill_permits(gate)
        waiting = [await queue_claim(gate, "k") for _ in range(2)]
        with pytest.raises(RateLimited) as error:
            await gate.acquire("k", 1)
        assert isinstance(error.value.retry_after, int)
        assert error.value.retry_after >= 1
        assert gate.rejected == Counter({FULL: 1})
        parked = asyncio.create_task(gate.acquire("k", 1, parked=True))
        await asyncio.sleep(0)
        for turn in inside[:3]:
            gate.release(turn, leased=False)
        await asyncio.gather(*waiting, parked)

    run_scenario(scenario, pending=2)


def test_a_queued_claim_is_rejected_at_its_deadline() -> None:
    """A queued claim is rejected at its deadline. Later claims are admitted when there is capacity."""

    async def scenario(gate: AdmissionQueue) -> None:
        inside = await fill_permits(gate)
        late = await queue_claim(gate, "k")
        with pytest.raises(RateLimited):
            await late
        assert (gate.queued, gate.rejected) == (0, Counter({LATE: 1}))
        after = await queue_claim(gate, "k")
        gate.release(inside[0], leased=True)
        await after
        assert gate.running == CONCURRENT_CLAIMS

    run_scenario(scenario, seconds=0.05)


def test_a_claim_cancelled_while_queued_passes_its_permit_on() -> None:
    """A claim cancelled while queued, or just after admission, passes its permit on."""

    async def scenario(gate: AdmissionQueue) -> None:
        inside = await fill_permits(gate)
        early, admitted, last = [await queue_claim(gate, "k") for _ in range(3)]
        early.cancel()
        await asyncio.sleep(0)
        gate.release(inside[0], leased=True)
        admitted.cancel()  # it already holds the permit
        await last
        assert (gate.running, gate.queued) == (CONCURRENT_CLAIMS, 0)

    run_scenario(scenario)


def test_a_claim_cancelled_at_admission_leaks_no_permit() -> None:
    """A claim cancelled at the moment of admission does not leak its permit."""

    async def scenario(gate: AdmissionQueue) -> None:
        inside = await fill_permits(gate)
        first, second = [await queue_claim(gate, "k") for _ in range(2)]
        first.cancel()
        gate.release(inside[0], leased=True)
        await second
        await asyncio.gather(first, return_exceptions=True)
        assert (gate.running, gate.queued) == (CONCURRENT_CLAIMS, 0)

    run_scenario(scenario)


def test_thousands_of_abandoned_claims_do_not_block_the_next() -> None:
    """Thousands of claims that release their permits immediately do not block the next one."""

    async def scenario(gate: AdmissionQueue) -> None:
        inside = await fill_permits(gate)
        left = []

        async def leave() -> None:
            permit = await gate.acquire("k", 1, parked=True)
            left.append(permit)
            gate.release(permit, leased=False)

        abandoned = asyncio.gather(*(leave() for _ in range(3_000)))
        last = await queue_claim(gate, "k")
        gate.release(inside[0], leased=False)
        await last
        assert len(left) == 3_000
        await abandoned

    run_scenario(scenario, pending=10_000)


def test_stopping_rejects_all_claims() -> None:
    """Stopping rejects queued claims and all later ones."""

    async def scenario(gate: AdmissionQueue) -> None:
        await fill_permits(gate)
        waiting = await queue_claim(gate, "k")
        gate.stop()
        with pytest.raises(Unavailable):
            await waiting
        with pytest.raises(Unavailable):
            await gate.acquire("k", 1)

    run_scenario(scenario)
