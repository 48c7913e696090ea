"""Compare claim-next on the store's own topic with a plain durable claim, on one event loop.

This is part of `python -m benchmarks.lite`. Nothing is submitted, and each kind of claim has its own queue
that never runs empty. Afterwards the topic and its claims are verified as by `tessera lite verify`.
"""

from __future__ import annotations

import asyncio
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.claims.claim_next import claim_next
from tessera.claims.models import Claimed, ClaimNext
from tessera.core.runtime import real_runtime
from tessera.queue.models import Claim, Lease
from tessera.storage.operations_async import run_steps_async
from tessera.storage.sqlite.loop_engine import LoopEngine

CALLERS = 16
PLAIN = OPERATIONS["claim"].run()
ClaimFunction = Callable[[LoopEngine, int, int], Awaitable[None]]


def fill(path: Path, tasks: int) -> None:
    """Create a plain queue and a workspace queue with `tasks` ready tasks each."""
    with tessera.open(str(path)) as store:
        for queue in ("plain", "drafts"):
            store.define_queue(queue, lease_seconds=3_600, heartbeat_seconds=600)
        store.define_workspace("ws_a", "A")
        store.assign_queue("ws_a", "drafts")
        store.define_role("ws_a", "role_a", "A")
        store.define_agent("ws_a", "agt_a", ["role_a"])
        batch = [{"queue": "plain", "kind": "k", "brief": {"title": "t", "brief": "b"}}] * 1_000
        for _ in range(tasks // 1_000):
            store.enqueue_batch(batch)
        _fill_lite(store, tasks)


def _fill_lite(store: tessera.Tessera, tasks: int) -> None:
    from concurrent.futures import ThreadPoolExecutor

    spec = dict(workspace_id="ws_a", queue_id="drafts", title="t", brief="b", required_role_id="role_a")
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda _: store.define_lite_task(spec), range(tasks)))


async def plain(engine: LoopEngine, _caller: int, _number: int) -> None:
    """Make one plain claim."""
    lease = await engine.submit(PLAIN, OWNER, Claim(queue="plain", worker="w"))
    assert isinstance(lease, Lease)


async def lite(engine: LoopEngine, caller: int, number: int) -> None:
    """Make one claim-next, which takes three transactions."""
    request = ClaimNext(queue_id="drafts", agent_id="agt_a", idempotency_key=f"k{caller}-{number}")
    result: Any = await run_steps_async(claim_next(request), engine, OWNER)
    assert isinstance(result, Claimed), result


async def rate(path: Path, claim: ClaimFunction, claims: int, callers: int) -> tuple[float, float]:
    """Return the claims per second and CPU microseconds per claim with `callers` concurrent callers."""
    engine = LoopEngine(str(path), real_runtime(), asyncio.get_running_loop())

    async def run_caller(caller: int) -> None:
        for number in range(claims // callers):
            await claim(engine, caller, number + round_of[0])

    round_of = [time.monotonic_ns()]
    start = time.perf_counter()
    cpu = time.process_time()
    await asyncio.gather(*(run_caller(caller) for caller in range(callers)))
    took = time.perf_counter() - start
    cpu = time.process_time() - cpu
    engine.close()
    await asyncio.sleep(0)
    done = claims // callers * callers
    return done / took, cpu / done * 1_000_000


def claiming(claims: int, rounds: int) -> None:
    """Print the rates of both kinds of claim with 16 callers and with one."""
    with tempfile.TemporaryDirectory(prefix="tessera-lite-", dir=".") as directory:
        path = Path(directory) / "store.db"
        fill(path, max(1_000, 2 * claims * rounds // 1_000 * 1_000 + 1_000))
        for callers in (CALLERS, 1):
            rates = {
                claim: [
                    asyncio.run(rate(path, claim, claims // (1 if callers > 1 else 8), callers))
                    for _ in range(rounds)
                ]
                for claim in (plain, lite)
            }
            (of_plain, us_plain), (of_lite, us_lite) = (
                (statistics.median(took) for took in zip(*rates[claim], strict=True))
                for claim in (plain, lite)
            )
            bound = "   (goal: at least 0.15)" if callers > 1 else ""
            print(f"plain claims, {callers:2} callers   {of_plain:>10,.0f} claims/s   {us_plain:>6,.0f} us")
            print(
                f"claim-next,   {callers:2} callers   {of_lite:>10,.0f} claims/s   {us_lite:>6,.0f} us   "
                f"{of_lite / of_plain:.2f} x{bound}"
            )
        measure_verification(path)


def measure_verification(path: Path) -> None:
    """Print how fast the topic is verified, including the comparison with the store's claims."""
    with tessera.open(str(path)) as store:
        start = time.process_time()
        (found,) = store.verify_topics().topics
        took = time.process_time() - start
    assert found.finding is None
    print(f"lite verify on the store    {found.claims / took:>10,.0f} claims/s of CPU time")


if __name__ == "__main__":
    claiming(800, 3)
