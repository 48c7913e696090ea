"""Measure how long the largest transactions hold the writer, and the memory used for a million tasks.

A transaction on the event loop should take at most 50 ms, except for a very large cancel or split. Syncs are
excluded because they do not block the loop.
"""

from __future__ import annotations

import random
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.scale import store
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.canonical_json import strict_json
from tessera.core.models import decode
from tessera.core.runtime import real_runtime
from tessera.storage.sqlite.writer import Job, Writer

ROUNDS = 5


class TimedStore:
    """A store that times each operation in its own transaction."""

    def __init__(self, writer: Writer) -> None:
        self.writer = writer

    def run(self, operation: str, **fields: Any) -> tuple[float, Any]:
        """Run an operation. Return the milliseconds from begin to commit, and the result."""
        row = OPERATIONS[operation]
        job = Job(row.run(), (OWNER, decode(strict_json(fields), row.request)))
        start = time.perf_counter()
        self.writer.begin()
        self.writer.attempt([job])
        self.writer.commit()
        spent = (time.perf_counter() - start) * 1e3
        assert not isinstance(job.outcome, Exception), job.outcome
        return spent, job.outcome

    def report(self, label: str, measure: Callable[[], float]) -> None:
        """Print the best and worst time of `ROUNDS` runs."""
        times = sorted(measure() for _ in range(ROUNDS))
        sys.stdout.write(f"  {label:52} {times[0]:8.1f} to {times[-1]:8.1f} ms\n")


def build_tree(timed: TimedStore, depth: int, queue: str) -> str:
    """Build a task tree of the given depth with 100 children per split in a new queue. Return the root's
    id.
    """
    timed.run("define_queue", name=queue, lease_seconds=3_600)
    root = timed.run("enqueue", queue=queue, kind="k", brief={})[1].task_id
    level = [root]
    for _ in range(depth):
        below: list[str] = []
        for _ in level:
            lease = timed.run("claim", queue=queue, worker="w")[1]
            children = [{"brief": {}} for _ in range(100)]
            split = timed.run(
                "split", task_id=lease.task_id, fencing_token=lease.fencing_token, children=children
            )
            below += split[1].children
        level = below[:98]
    return root


def split_once(timed: TimedStore) -> float:
    """Return the milliseconds for one split into a chain of 100 children."""
    timed.run("enqueue", queue="one", kind="k", brief={})
    lease = timed.run("claim", queue="one", worker="w")[1]
    children = [{"brief": {}, "after": [n - 1] if n else []} for n in range(100)]
    request = dict(task_id=lease.task_id, fencing_token=lease.fencing_token, children=children)
    spent = timed.run("split", **request)[0]
    timed.run("cancel", task_id=lease.task_id, reason="measured")
    return spent


def claim_after_expiries(timed: TimedStore) -> float:
    """Return the milliseconds for a claim that must first expire 100 leases."""
    leases = timed.run("claim_batch", queue="short", worker="late", limit=100)[1].leases
    assert len(leases) == 100
    timed.writer.execute("update leases set expires_at = 1 where worker = 'late'")
    timed.writer.forget()
    return timed.run("claim", queue="short", worker="w")[0]


def put(timed: TimedStore, number: int, size: int) -> float:
    """Return the milliseconds to write and index `number` records with `size` bytes of text each."""
    rng = random.Random(size)
    words = [f"{rng.getrandbits(40):x}" for _ in range(size // 11)]
    writes = []
    for _ in range(number):
        rng.shuffle(words)
        writes.append({"store": "s", "key": uuid.uuid4().hex, "value": {"text": " ".join(words)}})
    return timed.run("put_records", writes=writes)[0]


def resident() -> float:
    """Return this process's resident memory in MiB."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096 / (1 << 20)


def main() -> None:
    """Run the benchmark and print the results."""
    with tempfile.TemporaryDirectory(prefix="tessera-stalls-") as directory:
        store(directory, 1_000_000, 0).close()
        before = resident()
        writer = Writer(str(Path(directory) / "1000000-0.db"), real_runtime())
        timed = TimedStore(writer)
        for queue in ("one", "short"):
            timed.run(
                "define_queue", name=queue, max_attempts=20, backoff_base_seconds=0, lease_seconds=3_600
            )
        batch = [{"queue": "short", "kind": "k", "brief": {"n": n}} for n in range(1_000)]
        sys.stdout.write("transactions, with a million ready tasks in the store\n")
        timed.report("enqueue_batch of 1,000", lambda: timed.run("enqueue_batch", tasks=batch)[0])
        timed.report(
            "claim_batch of 100", lambda: timed.run("claim_batch", queue="q", worker="w", limit=100)[0]
        )
        timed.report("claim that first expires 100 leases", lambda: claim_after_expiries(timed))
        timed.report("split into 100 children in 100 waves", lambda: split_once(timed))
        timed.report("a record of 1 MB of text", lambda: put(timed, 1, 1_000_000))
        timed.report("100 records of 38 KB of text", lambda: put(timed, 100, 38_000))
        roots = [build_tree(timed, 1, f"tree-{n}") for n in range(ROUNDS)]
        timed.report("cancel a tree of 100", lambda: timed.run("cancel", task_id=roots.pop(), reason="x")[0])
        spent = timed.run("cancel", task_id=build_tree(timed, 2, "forest"), reason="x")[0]
        sys.stdout.write(f"  {'cancel a tree of 9,900':52} {spent:8.1f} ms\n")
        for _ in range(20):
            timed.run("claim_batch", queue="q", worker="w", limit=100)
        sys.stdout.write(f"\nmemory: {resident() - before:.0f} MiB more than before the store was opened\n")
        writer.close()


if __name__ == "__main__":
    main()
