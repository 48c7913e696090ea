"""Measure the round trips, rows read and rows written per operation on Cloudflare D1.

python -m benchmarks.d1 [--write]

`--write` updates the table in docs/reference/cloudflare.md. The database runs locally under Miniflare (`make
cloudflare`). Its counts match real D1 but its timings do not, so no times are measured.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from dataclasses import astuple
from pathlib import Path
from typing import Any

from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.opening import LocalTransport
from tessera.storage.d1.engine import D1Engine
from tests.system.cloudflare.databases import Databases

GUIDE = Path(__file__).parent.parent / "docs" / "reference" / "cloudflare.md"
TABLE = re.compile(r"(?<=<!-- made by benchmarks/d1\.py -->\n)(\|.*\n)*")
READY = 200  # ready tasks in the queue
# US dollars per million, beyond the monthly allowance.
REQUESTS = 0.30
ROWS_READ = 0.001
ROWS_WRITTEN = 1.00

Cost = tuple[int, int, int]  # round trips, rows read, rows written


def measured(url: str) -> dict[str, Cost]:
    """Return each operation's cost on a database with ready tasks and cached queue settings."""
    runtime = real_runtime()
    engine = D1Engine(url, runtime)
    costs: dict[str, Cost] = {}

    def cost(operation: str, call: Callable[[], Any]) -> Any:
        before = astuple(engine.database.spent)
        result = call()
        trips, read, written = (
            now - then for now, then in zip(astuple(engine.database.spent), before, strict=True)
        )
        costs[operation] = trips, read, written
        return result

    with Tessera(LocalTransport(engine, runtime)) as store:
        store.define_queue("work")
        task: dict[str, Any] = dict(queue="work", kind="page", brief={"page": 1})
        store.enqueue_batch([task] * READY)
        first = store.claim("work", "worker")
        assert first is not None
        store.heartbeat(first.task_id, first.fencing_token)
        cost("enqueue", lambda: store.enqueue(**task))
        cost("enqueue_batch of 100", lambda: store.enqueue_batch([task] * 100))
        lease = cost("claim", lambda: store.claim("work", "worker"))
        held = lease.task_id, lease.fencing_token
        cost("heartbeat", lambda: store.heartbeat(*held))
        cost("submit", lambda: store.submit(*held, output={"ok": True}, idempotency_key="one"))
        leases = cost("claim_batch of 20", lambda: store.claim_batch("work", "worker", 20))
        held = leases[0].task_id, leases[0].fencing_token
        cost("park", lambda: store.park(*held, reason="Which page?"))
        cost("resume", lambda: store.resume(held[0], {"page": 2}))
        held = leases[1].task_id, leases[1].fencing_token
        cost("split in 10", lambda: store.split(*held, [{"brief": {"part": n}} for n in range(10)]))
        cost("cancel", lambda: store.cancel(leases[2].task_id, "not needed"))
        cost("task", lambda: store.task(leases[3].task_id))
        cost("counts", store.counts)
        cost("put_record", lambda: store.put_record("facts", "one", {"text": "A fact."}))
        store.define_queue("empty")
        store.claim("empty", "worker")
        cost("claim of nothing", lambda: store.claim("empty", "worker"))
        cost("reap", store.reap)
    return costs


def table(costs: dict[str, Cost]) -> str:
    """Render the costs as a Markdown table, including the price of a million calls."""
    lines = ["| Verb | Round trips | Rows read | Rows written | A million calls |", "|---|---|---|---|---|"]
    for operation, (trips, read, written) in costs.items():
        dollars = trips * REQUESTS + read * ROWS_READ + written * ROWS_WRITTEN
        lines.append(f"| {operation} | {trips} | {read} | {written} | ${dollars:.2f} |")
    return "\n".join(lines)


def main(*options: str) -> None:
    """Print the table. With `--write`, also update the guide."""
    with Databases() as databases:
        markdown = table(measured(databases.urls[0]))
    print(markdown)
    if "--write" in options:
        page = TABLE.sub(lambda _: f"{markdown}\n", GUIDE.read_text(encoding="utf-8"))
        GUIDE.write_text(page, encoding="utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
