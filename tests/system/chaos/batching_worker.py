"""A chaos test worker built on `tessera.Worker`, with the same plans and journal as `worker.py`.

    python -m tests.system.chaos.batching_worker NAME JOURNAL URL...

It uses one of the nodes and waits whenever that node is down. It exits when stdin is closed.
"""

from __future__ import annotations

import asyncio
import json
import sys
import zlib
from pathlib import Path
from typing import Any

from tessera.client.asynchronous import AsyncHttpTransport
from tessera.queue.models import Lease
from tessera.worker import Context, Failed, Park, Release, Report, Split, Worker
from tessera.worker.reports import Log
from tests.system.chaos.worker import PARK_SECONDS, QUEUE

PARALLEL = 8
SLOW_SECONDS = 0.6  # long enough for a heartbeat


class Journal(Log):
    """A listener that records receipts."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("a", encoding="utf-8")

    def write(self, kind: str, value: Any) -> None:
        """Append one entry."""
        self._file.write(json.dumps({kind: value}) + "\n")
        self._file.flush()

    def settled(self, report: Report) -> None:
        if (receipt := report.receipt) is not None:
            self.write("receipt", (receipt.task_id, receipt.fencing_token, receipt.ok, receipt.sha256))


def record_batches(journal: Journal) -> None:
    """Record the number of results in each `submit_and_claim` that the service accepts."""
    call = AsyncHttpTransport.call

    async def recording(transport: AsyncHttpTransport, verb: str, *request: Any) -> Any:
        response = await call(transport, verb, *request)
        if verb == "submit_and_claim":
            journal.write("batch", len(response.results))
        return response

    AsyncHttpTransport.call = recording


async def main(name: str, journal: Journal, urls: list[str]) -> None:
    """Process tasks until stdin is closed."""
    url = urls[zlib.crc32(name.encode()) % len(urls)]
    worker = Worker(QUEUE, url, name=name, parallel=PARALLEL, listener=journal)

    @worker.handles()
    async def follow_plan(lease: Lease, context: Context) -> Any:
        journal.write("lease", (lease.task_id, lease.fencing_token))
        plan = lease.brief["plan"]
        if plan == "parent" and not lease.children:
            return Split([{"brief": {"plan": "plain"}}] * 2)
        if plan == "parked" and not lease.parks:
            return Park("later", PARK_SECONDS)
        if plan == "returned" and lease.attempts == 1:
            return Release()
        if plan == "flaky" and not lease.failures:
            raise Failed("as planned")
        if plan == "slow":
            await asyncio.sleep(SLOW_SECONDS)
        return {"by": name, "of": [child.output for child in lease.children]}

    record_batches(journal)
    asyncio.get_running_loop().add_reader(sys.stdin, worker.finish)
    await worker.serve()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], Journal(Path(sys.argv[2])), sys.argv[3:]))
