"""Map-reduce with a split: one task fans out into children, then merges their outputs.

python examples/map_reduce.py
"""

from __future__ import annotations

import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

import tessera
from tessera.models import Lease
from tessera.worker import Context, Split, Worker

LINES = [
    "one swarm to find the words",
    "one swarm to count the words",
    "one merge to bring them all together",
]


def count(lease: Lease, context: Context) -> Any:
    """Split into one child per line on the first run, and merge the children's outputs on the second."""
    if not lease.children:
        return Split([{"kind": "map", "brief": {"line": line}} for line in lease.brief["lines"]])
    total = sum((Counter(child.output) for child in lease.children), Counter[str]())
    return dict(total.most_common(3))


def map_line(lease: Lease, context: Context) -> Any:
    """Count the words in one line. If this worker crashes, another worker retries the line."""
    return Counter(lease.brief["line"].split())


with tempfile.TemporaryDirectory() as directory, tessera.open(str(Path(directory) / "store.db")) as store:
    store.define_queue("words", heartbeat_seconds=10)
    task_id = store.enqueue(queue="words", kind="count", brief={"lines": LINES})
    worker = Worker("words", store, parallel=3)
    worker.handles("count")(count)
    worker.handles("map")(map_line)
    worker.run(drain=True)

    [result] = [result for result in store.results(task_id) if result.ok]
    print(f"Most frequent words in {len(LINES)} lines: {result.output}")
    print(f"{store.counts().queues['words'].done} tasks are done; the receipt is {result.sha256}")
