"""Long-poll scenarios for `benchmarks.http`: wake-up latency, and lease expiries under 1,000 waiting
claims.
"""

from __future__ import annotations

import asyncio
import json
import time
from typing import Any
from urllib.parse import urlsplit

HOLDERS = 20


class Connection:
    """A minimal keep-alive HTTP connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, key: str) -> None:
        self._reader = reader
        self._writer = writer
        self._key = key

    @classmethod
    async def open(cls, url: str, key: str) -> Connection:
        """Open a connection to the service at `url`."""
        parts = urlsplit(url)
        return cls(*await asyncio.open_connection(parts.hostname, parts.port), key)

    async def post(self, path: str, **body: Any) -> tuple[int, Any]:
        """Send a POST and return the status and the parsed JSON body."""
        data = json.dumps(body).encode()
        self._writer.write(
            f"POST {path} HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {self._key}\r\n"
            f"content-length: {len(data)}\r\n\r\n".encode()
            + data
        )
        head = (await self._reader.readuntil(b"\r\n\r\n")).decode()
        status = int(head.split(" ", 2)[1])
        if status == 204:
            return status, None
        length = int(head.partition("content-length: ")[2].split("\r\n")[0])
        return status, json.loads(await self._reader.readexactly(length))

    def close(self) -> None:
        """Close the connection."""
        self._writer.close()


async def wake_ms(url: str, key: str, times: int) -> list[float]:
    """Return the sorted milliseconds from an enqueue to the waiting claim's response on an idle service."""
    producer = await Connection.open(url, key)
    consumer = await Connection.open(url, key)
    await producer.post("/v1/queues/define", name="wakes")
    latencies = []
    for _ in range(times):
        waiting = asyncio.create_task(
            consumer.post("/v1/tasks/claim", queue="wakes", worker="w", wait_seconds=20)
        )
        await asyncio.sleep(0.01)  # give the claim time to start waiting
        start = time.perf_counter()
        enqueuing = asyncio.create_task(producer.post("/v1/tasks", queue="wakes", kind="k", brief={}))
        status, _ = await waiting
        latencies.append((time.perf_counter() - start) * 1e3)
        await enqueuing
        assert status == 200
    producer.close()
    consumer.close()
    return sorted(latencies)


async def crowd(url: str, key: str, seconds: float = 4, waiting: int = 1_000, leases: int = 200) -> int:
    """Return the number of heartbeats rejected while `waiting` claims long-poll the same queue.

    Each of `leases` leases gets one heartbeat per second and expires after two seconds without one.
    """
    beats = await Connection.open(url, key)
    await beats.post("/v1/queues/define", name="crowd", heartbeat_seconds=1, miss_limit=2, lease_seconds=600)
    spec = {"queue": "crowd", "kind": "k", "brief": {}}
    await beats.post("/v1/tasks/batch", tasks=[spec] * leases)
    held: list[str] = []
    while len(held) < leases:
        _, batch = await beats.post("/v1/tasks/claim-batch", queue="crowd", worker="w", limit=100)
        held += [lease["task_id"] for lease in batch["leases"]]
    waiters = [asyncio.create_task(_wait(url, key, seconds + 1)) for _ in range(waiting)]
    holders = [
        asyncio.create_task(_beat(url, key, held[first::HOLDERS], seconds)) for first in range(HOLDERS)
    ]
    lapsed = sum(await asyncio.gather(*holders))
    for task in waiters:
        task.cancel()
    await asyncio.gather(*waiters, return_exceptions=True)
    beats.close()
    return lapsed


async def _beat(url: str, key: str, held: list[str], seconds: float) -> int:
    """Send a heartbeat for each lease once per second, and return the number rejected."""
    connection = await Connection.open(url, key)
    lapsed = 0
    end = time.perf_counter() + seconds
    while (start := time.perf_counter()) < end:
        for task_id in held:
            status, _ = await connection.post("/v1/tasks/heartbeat", task_id=task_id, fencing_token=1)
            lapsed += status != 200
        await asyncio.sleep(max(0.0, 1 - (time.perf_counter() - start)))
    connection.close()
    return lapsed


async def _wait(url: str, key: str, seconds: float) -> None:
    connection = await Connection.open(url, key)
    try:
        await connection.post("/v1/tasks/claim", queue="crowd", worker="w", wait_seconds=seconds)
    finally:
        connection.close()
