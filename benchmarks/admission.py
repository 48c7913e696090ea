"""Measure claim admission control under overload on an artificially slow disk.

    python -m benchmarks.admission [SYNC_MS...]

500 connections claim in a tight loop while one client sends heartbeats and another submits. For each sync
delay, the adaptive limit is compared with fixed limits, each in its own service. The time to recover after
the load ends is also reported. Requires `wrk` (Debian: apt install wrk).
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import tessera
from benchmarks.http import RunningService, read_results, served, wrk
from benchmarks.queue import fill
from benchmarks.waiting import Connection

CONNECTIONS = 500
SECONDS = 8
WARM_SECONDS = 4  # time for the adaptive limit to converge
FIXED = (24, 128, 500)
TASKS = 60_000
HELD = 600
RECOVERY_SECONDS_MAX = 30


@dataclass
class Run:
    """The measurements of one service under load."""

    claims: float  # per second
    claim_ms: float  # p99
    beat_ms: tuple[float, float]  # p99 when idle and under load
    submit_ms: tuple[float, float]
    recovery_seconds: float  # time until heartbeat latency returns to its idle level


async def paced(
    service: RunningService, held: list[tuple[str, int]], seconds: float
) -> tuple[list[float], ...]:
    """Send paced heartbeats and submits on one connection each, and return their latencies in ms."""
    beats = await Connection.open(service.url, service.key)
    submits = await Connection.open(service.url, service.key)
    end = time.perf_counter() + seconds

    async def beat() -> list[float]:
        task_id, token = held[0]
        latencies = []
        while (start := time.perf_counter()) < end:
            status, _ = await beats.post("/v1/tasks/heartbeat", task_id=task_id, fencing_token=token)
            assert status == 200
            latencies.append((time.perf_counter() - start) * 1e3)
            await asyncio.sleep(0.01)
        return latencies

    async def submit() -> list[float]:
        latencies = []
        while (start := time.perf_counter()) < end and len(held) > 1:
            task_id, token = held.pop()
            request = {"task_id": task_id, "fencing_token": token, "idempotency_key": f"{task_id}:{token}"}
            status, _ = await submits.post("/v1/tasks/submit-batch", submits=[request])
            assert status == 200
            latencies.append((time.perf_counter() - start) * 1e3)
            await asyncio.sleep(0.03)
        return latencies

    try:
        return tuple(await asyncio.gather(beat(), submit()))
    finally:
        beats.close()
        submits.close()


def measure_service(directory: Path, sync_ms: float, fixed: int | None) -> Run:
    """Measure one service, first idle and then under load."""
    store = directory / f"{sync_ms}-{fixed}.db"
    disk = directory / "disk"
    disk.write_text("0")
    fill(store, TASKS)
    disk.write_text(f"{sync_ms}" + ("" if fixed is None else f" {fixed}"))
    with served(store, "-m", "benchmarks.slow_disk", str(disk)) as service:
        with tessera.open(str(store)) as direct:
            claim = direct.as_key(service.key).claim_batch
            held = [
                (lease.task_id, lease.fencing_token)
                for _ in range(HELD // 100)
                for lease in claim("q", "h", 100)
            ]
        idle = asyncio.run(paced(service, held, 4))
        wrk(service, CONNECTIONS, WARM_SECONDS, MODE="claims").communicate()
        load = wrk(service, CONNECTIONS, SECONDS, MODE="claims")
        busy = asyncio.run(paced(service, held, SECONDS - 1))
        loaded = read_results(load, 0)
        recovery = asyncio.run(_recovery_seconds(service, held[0], p99(idle[0])))
    return Run(
        loaded.rate, loaded.p99_ms, (p99(idle[0]), p99(busy[0])), (p99(idle[1]), p99(busy[1])), recovery
    )


async def _recovery_seconds(service: RunningService, lease: tuple[str, int], idle_ms: float) -> float:
    """Return the seconds until ten consecutive heartbeats take at most 1.5 times the idle latency."""
    start = time.perf_counter()
    since = 0.0
    good = 0
    connection = await Connection.open(service.url, service.key)
    while good < 10 and since < RECOVERY_SECONDS_MAX:
        sent_at = time.perf_counter()
        await connection.post("/v1/tasks/heartbeat", task_id=lease[0], fencing_token=lease[1])
        good += 1
        if (time.perf_counter() - sent_at) * 1e3 > 1.5 * idle_ms:
            good = 0
            since = time.perf_counter() - start
    connection.close()
    return since


def p99(latencies: list[float]) -> float:
    """Return the 99th percentile."""
    return sorted(latencies)[int(len(latencies) * 0.99)]


def main(disks: list[float]) -> None:
    """Print a table of measurements for each sync delay."""
    write = sys.stdout.write
    for sync_ms in disks:
        write(f"\nsync delay {sync_ms:g} ms, {CONNECTIONS} claiming connections\n")
        write(
            "  limit     claims/s  claim p99 ms   heartbeat p99 ms, x idle   submit p99 ms, x idle"
            "   recovery s\n"
        )
        best = responsive_max = adaptive = 0.0
        for fixed in (*FIXED, None):
            with tempfile.TemporaryDirectory(prefix="tessera-admission-", dir=".") as directory:
                run = measure_service(Path(directory), sync_ms, fixed)
            write(
                f"  {fixed or 'auto':6}  {run.claims:10,.0f}  {run.claim_ms:12.1f}   "
                f"{run.beat_ms[1]:12.1f} ({run.beat_ms[1] / run.beat_ms[0]:4.2f})        "
                f"{run.submit_ms[1]:12.1f} ({run.submit_ms[1] / run.submit_ms[0]:4.2f})       "
                f"{run.recovery_seconds:5.2f}\n"
            )
            adaptive = run.claims
            if fixed:
                best = max(best, run.claims)
                responsive = run.beat_ms[1] <= 3 * run.beat_ms[0]
                responsive_max = max(responsive_max, run.claims if responsive else 0.0)
        write(f"  adaptive / best fixed: {adaptive / best:.2f}   (goal: at least 0.9)\n")
        if responsive_max:
            write(
                f"  adaptive / best fixed with heartbeats within 3 x idle: {adaptive / responsive_max:.2f}\n"
            )


if __name__ == "__main__":
    main([float(word) for word in sys.argv[1:]] or [20.0, 50.0])
