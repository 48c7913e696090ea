"""A thousand waiting claims."""

from __future__ import annotations

import asyncio
import json
import time
from typing import Any

from tests.service.running import RunningService


def test_a_thousand_waiting_claims_hold_no_thread(own_service: RunningService) -> None:
    """1,000 waiting claims add no threads and do not starve heartbeats.

    A run of 200 heartbeats keeps a 2-second lease alive, with a median latency under 0.1 seconds.
    """
    own_service.queue("crowd")
    own_service.queue("held", heartbeat_seconds=1, miss_limit=2)
    own_service.get("/v1/queues")
    own_service.until_waiting(0)  # reading the metrics starts a thread
    before = own_service.threads()

    median, answered, threads = asyncio.run(_run_waiting_claims(own_service))

    assert threads <= before + 4  # polling the metrics can fill the small pool of readers
    assert median < 0.1
    assert answered == 1_000


async def _run_waiting_claims(own_service: RunningService) -> tuple[float, int, int]:
    def send(path: str, body: dict[str, Any]) -> bytes:
        data = json.dumps(body).encode()
        return (
            f"POST {path} HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {own_service.admin}\r\n"
            f"content-length: {len(data)}\r\n\r\n"
        ).encode() + data

    async def once(request: bytes) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", own_service.port)
        writer.write(request)
        line = await reader.readline()
        writer.close()
        return line

    claim = send("/v1/tasks/claim", {"queue": "crowd", "worker": "w", "wait_seconds": 30})
    crowd = [asyncio.create_task(once(claim)) for _ in range(1_000)]
    await asyncio.to_thread(own_service.until_waiting, len(crowd))
    threads = own_service.threads()
    task_id = await asyncio.to_thread(own_service.enqueue, "held")
    await asyncio.to_thread(own_service.claim, "held")
    reader, writer = await asyncio.open_connection("127.0.0.1", own_service.port)
    times = []
    for _ in range(200):
        start = time.monotonic()
        writer.write(send("/v1/tasks/heartbeat", {"task_id": task_id, "fencing_token": 1}))
        assert b" 200 " in await reader.readline()
        head = await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(int(head.lower().rpartition(b"content-length: ")[2].split()[0]))
        times.append(time.monotonic() - start)
        await asyncio.sleep(0.005)
    writer.close()
    tasks = [{"queue": "crowd", "kind": "k", "brief": {}}] * len(crowd)
    await asyncio.to_thread(own_service.post, "/v1/tasks/batch", {"tasks": tasks})
    lines = await asyncio.gather(*crowd)
    return sorted(times)[100], sum(b" 200 " in line for line in lines), threads
