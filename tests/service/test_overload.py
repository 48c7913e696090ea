"""Overload from claims on a slow disk."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tessera.core.limits import CONCURRENT_CLAIMS
from tests.service.running import RunningService, serving

SYNC_MS = 200
CONNECTIONS = 500
SECONDS = 12.0  # for enough samples: each takes a whole number of syncs, and a few take three or four
DEADLINE_SECONDS = 3.0


@dataclass
class ClaimStats:
    """The responses to the claims, and their latencies."""

    statuses: Counter[int] = field(default_factory=Counter)
    slowest: float = 0
    retry_after: set[str] = field(default_factory=set)


class Client:
    """A keep-alive connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, key: str) -> None:
        self._reader, self._writer, self._key = reader, writer, key

    async def post(self, path: str, body: dict[str, Any], *headers: str) -> tuple[int, str, float]:
        """Send a request and return its status, head and duration."""
        data = json.dumps(body).encode()
        lines = [f"POST {path} HTTP/1.1", "host: h", f"authorization: Bearer {self._key}", *headers]
        start = time.monotonic()
        self._writer.write("\r\n".join([*lines, f"content-length: {len(data)}", "", ""]).encode() + data)
        head = (await self._reader.readuntil(b"\r\n\r\n")).decode().lower()
        if "content-length: " in head:
            await self._reader.readexactly(int(head.partition("content-length: ")[2].split("\r\n")[0]))
        return int(head[9:12]), head, time.monotonic() - start

    def close(self) -> None:
        """Close the connection."""
        self._writer.close()


async def connected(service: RunningService) -> Client:
    """Open a connection."""
    return Client(*await asyncio.open_connection("127.0.0.1", service.port), service.admin)


async def holder_latencies(service: RunningService, held: list[str], seconds: float) -> list[float]:
    """Return the latencies of consecutive heartbeats and submits."""
    client, taken = await connected(service), []
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        beat = await client.post("/v1/tasks/heartbeat", {"task_id": held[0], "fencing_token": 1})
        task_id = held.pop()
        body = {"task_id": task_id, "fencing_token": 1}
        submit = await client.post("/v1/tasks/submit", body, f"idempotency-key: {task_id}")
        assert (beat[0], submit[0]) == (200, 200)
        taken += [beat[2], submit[2]]
    client.close()
    return sorted(taken)


async def claim_continuously(service: RunningService, stats: ClaimStats, end: float) -> None:
    """Claim continuously on one connection."""
    client = await connected(service)
    while time.monotonic() < end:
        status, head, elapsed = await client.post("/v1/tasks/claim", {"queue": "q", "worker": "w"})
        stats.statuses[status] += 1
        stats.slowest = max(stats.slowest, elapsed)
        if status == 429:
            stats.retry_after.add(head.partition("retry-after: ")[2].split("\r\n")[0])
    client.close()


async def latencies_under_load(service: RunningService, held: list[str], stats: ClaimStats) -> list[float]:
    """Return the latencies of heartbeats and submits under full claim load."""
    end = time.monotonic() + SECONDS
    crowd = [asyncio.create_task(claim_continuously(service, stats, end)) for _ in range(CONNECTIONS)]
    await asyncio.sleep(1.5)
    taken = await holder_latencies(service, held, SECONDS - 2)
    await asyncio.gather(*crowd)
    return taken


def test_heartbeats_and_submits_do_not_wait_behind_claims(tmp_path: Path) -> None:
    """500 claiming connections on a disk with 0.2 s syncs at most triple median heartbeat and submit latency.

    No claim waits longer than its deadline plus its syncs, rejected claims get a retry delay in whole
    seconds, and the service recovers afterwards.
    """
    disk = tmp_path / "disk"
    disk.write_text("0")
    program = [sys.executable, "-m", "benchmarks.slow_disk", str(disk), "serve"]
    with serving(tmp_path, program=program, TESSERA_CLAIM_DEADLINE_SECONDS=str(DEADLINE_SECONDS)) as service:
        service.queue("q", heartbeat_seconds=60)
        for _ in range(15):
            specs = [{"queue": "q", "kind": "k", "brief": {}}] * 1_000
            assert service.post("/v1/tasks/batch", {"tasks": specs}).status == 201
        batch = {"queue": "q", "worker": "h", "limit": 100}
        leases = [service.post("/v1/tasks/claim-batch", batch).json["leases"] for _ in range(2)]
        held = [lease["task_id"] for some in leases for lease in some]
        disk.write_text(str(SYNC_MS))
        stats = ClaimStats()

        idle = asyncio.run(holder_latencies(service, held, 2.5))
        taken = asyncio.run(latencies_under_load(service, held, stats))
        after = asyncio.run(holder_latencies(service, held, 2.5))

        assert taken[len(taken) // 2] <= 3 * idle[len(idle) // 2]
        assert stats.statuses[200] > 4 * CONCURRENT_CLAIMS  # the exact number depends on the machine
        assert set(stats.statuses) <= {200, 429}
        assert all(1 <= int(seconds) <= 30 for seconds in stats.retry_after)
        assert stats.slowest < DEADLINE_SECONDS + 3 * SYNC_MS / 1_000 + 1
        assert after[len(after) // 2] <= 1.5 * idle[len(idle) // 2]
