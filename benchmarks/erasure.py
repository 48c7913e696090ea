"""Measure how the time to erase a tenant grows with its tasks, and how a worker fares meanwhile.

    python -m benchmarks.erasure [--store POSTGRESQL_URL] [SIZE ...]

The worker is a separate process that enqueues, claims and submits a task every 10 ms.
"""

from __future__ import annotations

import argparse
import multiprocessing
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from multiprocessing.connection import Connection

import tessera

LABELS = {"tenant": "acme"}
TASK = {"queue": "q", "kind": "k", "brief": {"text": "a customer's document " * 10}, "labels": LABELS}
BATCH = 100


def separate(store: tessera.Tessera, size: int) -> None:
    """Enqueue independent tasks."""
    for _ in range(size // BATCH):
        store.enqueue_batch([TASK] * BATCH)


def workflow(store: tessera.Tessera, size: int) -> None:
    """Give one parent `size` children, in rounds."""
    store.enqueue({**TASK, "kind": "parent"})
    for start in range(0, size, 10_000):
        lease = store.claim("q", "w", kinds=["parent"])
        assert lease is not None
        store.fan_out(lease.task_id, lease.fencing_token, [TASK] * min(size - start, 10_000))
        finish(store, ["k"])


def finish(store: tessera.Tessera, kinds: list[str] | None = None) -> None:
    """Run the ready tasks."""
    while leases := store.claim_batch("q", "w", BATCH, kinds=kinds):
        store.submit_batch(
            dict(task_id=lease.task_id, fencing_token=lease.fencing_token, idempotency_key=lease.task_id)
            for lease in leases
        )


def work(url: str, pipe: Connection) -> None:
    """Run tasks until a message arrives, and reply with the milliseconds that each took."""
    times = []
    with tessera.open(url) as store:
        pipe.send("started")
        while not pipe.poll(0.01):
            start = time.perf_counter()
            store.enqueue(queue="other", kind="k", brief={})
            lease = store.claim("other", "w")
            assert lease is not None
            store.submit(lease.task_id, lease.fencing_token, None, lease.task_id)
            times.append((time.perf_counter() - start) * 1e3)
    pipe.send(times)


def beside_worker(url: str, label: str, action: Callable[[], object]) -> float:
    """Run `action`, print the worker's latency, and return the seconds taken."""
    context = multiprocessing.get_context("spawn")
    pipe, other_end = context.Pipe()
    worker = context.Process(target=work, args=(url, other_end), daemon=True)
    worker.start()
    pipe.recv()
    start = time.perf_counter()
    action()
    seconds = time.perf_counter() - start
    pipe.send("stop")
    times = pipe.recv()
    worker.join()
    latency = f"median {statistics.median(times):.0f} ms, longest {max(times):.0f} ms"
    sys.stdout.write(f"{label:20} {seconds:6.1f} s   worker: {latency}\n")
    return seconds


def main() -> None:
    """Erase tenants of each shape and size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", help="an empty database (default: a temporary SQLite file)")
    parser.add_argument("sizes", nargs="*", type=int, default=[10_000, 100_000])
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        url = options.store or f"{directory}/store.db"
        with tessera.open(url) as store:
            store.define_queue("q")
            store.define_queue("other")
            beside_worker(url, "no erasure", partial(time.sleep, 2))
            erase = partial(store.erase_tasks, labels=LABELS)
            for shape in (separate, workflow):
                per_task = []
                for size in options.sizes:
                    shape(store, size)
                    finish(store)
                    per_task.append(beside_worker(url, f"{shape.__name__} {size:,}", erase) / size)
                    assert not store.find_tasks(labels=LABELS).tasks
                sys.stdout.write(f"time per task, largest / smallest: {per_task[-1] / per_task[0]:.2f}\n")


if __name__ == "__main__":
    main()
