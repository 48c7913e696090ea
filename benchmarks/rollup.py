"""Compare the CPU time of a service under load, including its statistics, with that of an earlier commit.

    python -m benchmarks.rollup COMMIT [ROUNDS]        # needs wrk and an idle machine
    python -m benchmarks.rollup COMMIT instructions    # needs valgrind; leaves out the kernel

The tasks are claimed and submitted over HTTP, and the measurement continues until the rollup has counted
them. The rollup's cost per task is also measured alone, which is far less noisy.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median

import tessera
from benchmarks.against import ROOT, source_of
from benchmarks.http import RunningService, wrk
from benchmarks.servers import LOADS, SERVE, instructions, run_load
from tessera.core.limits import STATISTICS_EVENTS_PAGE
from tessera.server.running import ROLLUP_SECONDS

TASKS = 60_000
SECONDS = 5
COUNTED_TASKS = 960  # nearly one page of the rollup, as under load
FILL = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    store.define_queue("q", lease_seconds=3_600, heartbeat_seconds=600)
    for _ in range(int(sys.argv[2]) // 1_000):
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 1_000)
    while hasattr(store, "update_statistics") and store.update_statistics().more:
        pass
    print(store.issue_key(scopes=["admin"]).key)
"""
# Under valgrind the timer would count a few tasks at a time, not thousands, so a signal replaces it.
ROLL_UP_ON_SIGNAL = """
import asyncio, signal
from tessera.access.grants import OWNER
from tessera.core.models import Nothing
from tessera.server import running
from tessera.api.operations import OPERATIONS
async def roll_up(engine, is_billed):
    update, asked = OPERATIONS["update_statistics"].run(), asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, asked.set)
    while await asked.wait():
        asked.clear()
        await engine.submit(update, OWNER, Nothing())
signal.signal(signal.SIGUSR1, signal.SIG_IGN)
running.run_rollup_timer = roll_up
"""


@contextmanager
def served(
    source: Path, path: Path, tasks: int, *wrapper: str, program: str = SERVE
) -> Iterator[RunningService]:
    """Fill a store and serve it, both with the version in `source`."""
    environment = {**os.environ, "PYTHONPATH": str(source), "PYTHONSAFEPATH": "1", "PYTHONHASHSEED": "0"}
    key = subprocess.check_output([sys.executable, "-c", FILL, path, str(tasks)], env=environment, text=True)
    command = [
        *wrapper,
        sys.executable,
        "-c",
        program,
        "serve",
        "--store",
        str(path),
        "--port",
        "0",
    ]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=environment, text=True
    ) as process:
        try:
            assert process.stdout is not None
            yield RunningService(process.stdout.readline().strip(), key.strip(), process.pid)
        finally:
            process.terminate()


def micros_per_task(source: Path, path: Path) -> float:
    """Return the service's CPU time per claimed and submitted task."""
    with served(source, path, TASKS) as service:
        before = service.cpu_seconds()
        wrk(service, seconds=SECONDS).communicate()
        time.sleep(ROLLUP_SECONDS + 1)
        used = service.cpu_seconds() - before
        with tessera.Client(service.url, service.key) as client:
            return used / client.counts().queues["q"].done * 1e6


def instructions_per_task(source: Path) -> float:
    """Return the service's instructions per claimed and submitted task, after a warm-up."""
    with tempfile.TemporaryDirectory(prefix="tessera-rollup-") as directory:
        output = f"--callgrind-out-file={directory}/callgrind"
        valgrind = ("valgrind", "--tool=callgrind", "--instr-atstart=no", output)
        path = Path(directory, "store.db")
        program = ROLL_UP_ON_SIGNAL + SERVE
        with served(source, path, 2_000, *valgrind, program=program) as service:
            totals = []
            for tasks in (COUNTED_TASKS // 5, COUNTED_TASKS):
                asyncio.run(run_load(service.url, service.key, LOADS[0], 2 * tasks))
                os.kill(service.pid, signal.SIGUSR1)
                time.sleep(5 * ROLLUP_SECONDS)
                totals.append(instructions(service.pid, Path(directory)))
        if source == ROOT / "src":
            with tessera.open(str(path)) as store:
                assert not store.update_statistics().counted, "the rollup had not finished"
        return (totals[1] - totals[0]) / COUNTED_TASKS


def rollup_micros(path: Path) -> float:
    """Return the CPU time per task that it takes to count a store of an earlier commit, enqueues aside."""
    with tessera.open(str(path)) as store:
        for _ in range(TASKS // STATISTICS_EVENTS_PAGE):
            store.update_statistics()
        before = time.process_time()
        while store.update_statistics().more:
            pass
        return (time.process_time() - before) / store.counts().queues["q"].done * 1e6


def main(commit: str, rounds: str = "5") -> None:
    """Alternate between the two versions, and print the medians."""
    results = []
    with tempfile.TemporaryDirectory(prefix="tessera-rollup-") as directory:
        earlier = source_of(commit, Path(directory))
        if rounds == "instructions":
            with ThreadPoolExecutor() as pool:
                before, now = pool.map(instructions_per_task, [earlier, ROOT / "src"])
            print(f"instructions per task: {now:,.0f}, which is {now / before:.3f} x {commit}")
            return
        for number in range(int(rounds)):
            old, new = (Path(directory, f"{name}-{number}.db") for name in ("old", "new"))
            results.append(
                (micros_per_task(earlier, old), micros_per_task(ROOT / "src", new), rollup_micros(old))
            )
            print(
                "round: {:.0f} us before, {:.0f} us now, rollup alone {:.1f} us".format(*results[-1]),
                flush=True,
            )
    before, now, alone = map(median, zip(*results, strict=True))
    print(f"CPU per task: {now / before:.3f} x {commit}; the rollup alone is {alone / before:.1%} of it")


if __name__ == "__main__":
    main(*sys.argv[1:])
