"""Measure whether the memory of `tessera work` keeps growing with the number of tasks that it has run.

python -m benchmarks.worker_memory [TASKS]
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time

import psutil

import tessera

BATCH = 1_000
app = tessera.App()


@app.task
async def small(context: tessera.TaskContext, number: int) -> int:
    """Return `number`. Every fiftieth task runs a step."""
    return number if number % 50 else await context.step("abs", abs, number)


def main(total: int = 1_000_000) -> None:
    """Print the worker's private resident memory after each tenth of the tasks."""
    with tempfile.TemporaryDirectory() as directory, tessera.open(path := f"{directory}/store.db") as store:
        with app.using(store):
            first = store.task(small.enqueue(0).task_id)
        command = ["work", "benchmarks.worker_memory:app", "--store", path, "--parallel", "64", "--quiet"]
        worker = subprocess.Popen([sys.executable, "-m", "tessera.cli.main", *command])
        try:
            for done in range(BATCH, total + 1, BATCH):
                store.enqueue_batch(
                    [
                        {"queue": first.queue, "kind": first.kind, "brief": {"number": done - n}}
                        for n in range(BATCH)
                    ]
                )
                while store.backlog(first.queue).ready > BATCH // 2 and worker.poll() is None:
                    time.sleep(0.05)
                if done % (total // 10) == 0:
                    memory = psutil.Process(worker.pid).memory_full_info().uss / 2**20
                    print(
                        f"{store.counts().queues[first.queue].done:>9,} tasks: {memory:.1f} MiB", flush=True
                    )
        finally:
            worker.terminate()
            worker.wait()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
