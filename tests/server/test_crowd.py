"""A thousand waiting claims."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from typing import Any

import pytest

from tests.server.running import FOREVER_SECONDS, RunningService


@pytest.mark.costly
@pytest.mark.usefixtures("many_files")
def test_a_thousand_waiting_claims_hold_no_thread(patient_service: RunningService) -> None:
    """1,000 waiting claims add no threads and do not starve heartbeats."""
    patient_service.queue("crowd")
    patient_service.queue("held")
    patient_service.get("/v1/queues")
    patient_service.until_waiting(0)  # reading the metrics starts a thread
    before = patient_service.threads()

    answered, threads = asyncio.run(_run_waiting_claims(patient_service))

    assert threads <= before + 4  # polling the metrics can fill the small pool of readers
    assert answered == 1_000


async def _run_waiting_claims(patient_service: RunningService) -> tuple[int, int]:
    def send(path: str, body: dict[str, Any]) -> bytes:
        data = json.dumps(body).encode()
        return (
            f"POST {path} HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {patient_service.admin}\r\n"
            f"content-length: {len(data)}\r\n\r\n"
        ).encode() + data

    async def once(request: bytes) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", patient_service.port)
        with closing(writer):  # also after a failure, or later tests would run out of descriptors
            writer.write(request)
            return await reader.readline()

    claim = send("/v1/tasks/claim", {"queue": "crowd", "worker": "w", "wait_seconds": FOREVER_SECONDS})
    crowd = [asyncio.create_task(once(claim)) for _ in range(1_000)]
    await asyncio.to_thread(patient_service.until_waiting, len(crowd))
    threads = patient_service.threads()
    task_id = await asyncio.to_thread(patient_service.enqueue, "held")
    await asyncio.to_thread(patient_service.claim, "held")
    reader, writer = await asyncio.open_connection("127.0.0.1", patient_service.port)
    for _ in range(20):
        writer.write(send("/v1/tasks/heartbeat", {"task_id": task_id, "fencing_token": 1}))
        assert b" 200 " in await reader.readline()
        head = await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(int(head.lower().rpartition(b"content-length: ")[2].split()[0]))
    writer.close()
    assert await asyncio.to_thread(patient_service.is_waiting, len(crowd))
    tasks = [{"queue": "crowd", "kind": "k", "brief": {}}] * len(crowd)
    await asyncio.to_thread(patient_service.post, "/v1/tasks/batch", {"tasks": tasks})
    lines = await asyncio.gather(*crowd)
    return sum(b" 200 " in line for line in lines), threads
