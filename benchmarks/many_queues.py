"""Measure reads that cover 10,000 queues, and how much they delay other requests.

Counts, health and the board return an unpaginated snapshot of every queue. They are computed in threads, so
the event loop only encodes and sends the response. One client repeats the read while another continuously
sends heartbeats for an unknown task, whose latency shows the delay.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from pathlib import Path

import httpx
import msgspec

import tessera
from benchmarks.http import served

QUEUES = 10_000
ROUNDS = 20
PAUSE_SECONDS = 0.05  # between reads
PATHS = ("/v1/queues?limit=1000", "/v1/counts", "/v1/health", "/v1/counts?recount=true", "/board", "/metrics")


def encoding_times(store: tessera.Tessera) -> str:
    """Return a line with the best time to encode each response, which is work done on the event loop."""
    parts = []
    for operation, request in (("counts", b"{}"), ("counts", b'{"recount": true}'), ("health", b"{}")):
        result = store.door.call(operation, request)
        spent = []
        for _ in range(ROUNDS):
            start = time.perf_counter()
            msgspec.json.encode(result)
            spent.append((time.perf_counter() - start) * 1e3)
        parts.append(f"{operation} {min(spent):.1f} ms")
    return f"JSON encoding: {', '.join(parts)} (counts without and with a recount)\n"


async def heartbeats(client: httpx.AsyncClient, until: asyncio.Event) -> list[float]:
    """Send heartbeats until `until` is set, and return their sorted latencies in ms."""
    spent = []
    while not until.is_set():
        start = time.perf_counter()
        await client.post("/v1/tasks/heartbeat", json={"task_id": "none", "fencing_token": 1})
        spent.append((time.perf_counter() - start) * 1e3)
    return sorted(spent)


async def measure(client: httpx.AsyncClient, url_path: str | None) -> str:
    """Return a table row with a path's response size and latency, and the concurrent heartbeat latency."""
    until = asyncio.Event()
    took = [0.0]
    size = 0
    background = asyncio.ensure_future(heartbeats(client, until))
    for _ in range(ROUNDS):
        if url_path is not None:
            start = time.perf_counter()
            size = len((await client.get(url_path)).content)
            took.append((time.perf_counter() - start) * 1e3)
        await asyncio.sleep(PAUSE_SECONDS)
    until.set()
    spent = await background
    middle = spent[len(spent) // 2]
    late = spent[len(spent) * 99 // 100]
    read_cost = f"{size / 1e6:6.2f} MB {sorted(took)[len(took) // 2]:8.1f} ms"
    return f"{url_path or '(no reads)':26} {read_cost}   heartbeats {middle:6.1f} ms, p99 {late:6.1f}\n"


async def main() -> None:
    """Run the benchmark and print the results."""
    with tempfile.TemporaryDirectory(prefix="tessera-queues-") as directory:
        path = str(Path(directory) / "store.db")
        with tessera.open(path) as store:
            for number in range(QUEUES):
                store.define_queue(f"queue-{number:05d}")
            sys.stdout.write(encoding_times(store))
        with served(Path(path)) as service:
            headers = {"authorization": f"Bearer {service.key}"}
            async with httpx.AsyncClient(base_url=service.url, headers=headers, timeout=60) as client:
                for url_path in (None, *PATHS):
                    sys.stdout.write(await measure(client, url_path))


if __name__ == "__main__":
    asyncio.run(main())
