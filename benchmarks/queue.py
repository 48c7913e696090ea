"""Compare durable claim and submit pairs with a plain SQLite loop in the same run.

    python -m benchmarks.queue [ROUNDS]

The scenarios cover the event loop, the library, threads and batches. They are interleaved, and ratios compare
medians. The disk's sync rate is printed too: group commit gains more on a slow disk, and per-operation CPU
time matters more on a slow machine.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

import tessera
from benchmarks import plain
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.runtime import real_runtime
from tessera.models import Raw
from tessera.queue.models import Claim, Lease, Submit
from tessera.storage.port import AsyncEngine
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.storage.sqlite.writer import Writer

SECONDS = 1.0
TASKS = 60_000
OUTPUT = Raw(plain.OUTPUT.encode())
VALUE = json.loads(plain.OUTPUT)
CLAIM = OPERATIONS["claim"].run()
SUBMIT = OPERATIONS["submit"].run()
ADD = """insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at)
  with recursive g (i) as (select 1 union all select i + 1 from g where i < ?1)
  select 't' || printf('%08d', i), 1, 1 + i % 3, 0, i % 5, ?2 + i, ?2 from g"""


def fill(path: Path, tasks: int) -> None:
    """Create a store with one queue of ready tasks in three lanes."""
    from tessera.queue.state import briefs

    with tessera.open(str(path)) as store:
        store.define_queue("q", lease_seconds=3_600, heartbeat_seconds=600)
    writer = Writer(str(path), real_runtime())
    execute = writer.execute
    execute("begin")
    for lane in range(1, 4):
        execute("insert into lanes values (?, 1, ?, 0)", (lane, f"k{lane}"))
    execute(ADD, (tasks, writer.clock.instant() - 2 * tasks))
    execute(
        "insert into briefs (serial, sha256, brief) select serial, ?, ? from tasks",
        (briefs.digest(plain.BRIEF), plain.BRIEF),
    )
    execute("update counts set ready = ?", (tasks,))
    execute("commit")
    execute("pragma wal_checkpoint(truncate)").fetchall()
    writer.close()


def disk(directory: Path) -> float:
    """Return how many 4 KiB appends the disk can sync per second."""
    handle = os.open(directory / "disk", os.O_RDWR | os.O_CREAT)
    end = time.perf_counter() + 0.5
    done = 0
    while time.perf_counter() < end:
        os.write(handle, b"x" * 4096)
        os.fdatasync(handle)
        done += 1
    os.close(handle)
    return done / 0.5


async def on_loop(path: Path, callers: int, times: list[float]) -> int:
    """Return the number of pairs completed by `callers` coroutines on the SQLite event-loop engine."""
    engine = LoopEngine(str(path), real_runtime(), asyncio.get_running_loop())
    done = await run_pairs(engine, callers, SECONDS, times)
    engine.close()
    return done


async def run_pairs(engine: AsyncEngine, callers: int, seconds: float, times: list[float]) -> int:
    """Run pairs in `callers` coroutines, append each latency to `times`, and return the number completed."""
    end = time.perf_counter() + seconds
    done = 0

    async def call(name: str) -> None:
        nonlocal done
        while (start := time.perf_counter()) < end:
            lease = await engine.submit(CLAIM, OWNER, Claim(queue="q", worker=name))
            claimed_at = time.perf_counter()
            assert isinstance(lease, Lease)
            request = Submit(
                task_id=lease.task_id,
                fencing_token=lease.fencing_token,
                output=OUTPUT,
                idempotency_key=f"{lease.task_id}:{lease.fencing_token}",
            )
            await engine.submit(SUBMIT, OWNER, request)
            times.append(claimed_at - start)
            times.append(time.perf_counter() - claimed_at)
            done += 1

    await asyncio.gather(*(call(f"w{n}") for n in range(callers)))
    return done


def loop(path: Path, callers: int, times: list[float]) -> int:
    """Run `on_loop` in a new event loop."""
    return asyncio.run(on_loop(path, callers, times))


def pair(store: tessera.Tessera) -> None:
    """Claim and submit one task through the synchronous library."""
    lease = store.claim("q", "w")
    store.submit(lease.task_id, lease.fencing_token, VALUE, f"{lease.task_id}:{lease.fencing_token}")


def batch(store: tessera.Tessera, size: int) -> int:
    """Claim and submit up to `size` tasks as a batch, and return the number of tasks."""
    submits = [
        dict(
            task_id=lease.task_id,
            fencing_token=lease.fencing_token,
            output=VALUE,
            idempotency_key=f"{lease.task_id}:{lease.fencing_token}",
        )
        for lease in store.claim_batch("q", "w", size)
    ]
    store.submit_batch(submits)
    return len(submits)


def library(store: tessera.Tessera, end: float) -> int:
    """Run single pairs until `end`, and return the number completed."""
    done = 0
    while time.perf_counter() < end:
        pair(store)
        done += 1
    return done


def library_threads(path: Path, number: int) -> int:
    """Return the number of pairs completed by `number` threads that share one open store."""
    done = [0] * number
    with tessera.open(str(path)) as store:
        end = time.perf_counter() + SECONDS

        def work(index: int) -> None:
            done[index] = library(store, end)

        workers = [threading.Thread(target=work, args=(index,)) for index in range(number)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
    return sum(done)


def library_batches(path: Path, size: int) -> int:
    """Return the number of tasks completed in batches through the synchronous library."""
    done = 0
    with tessera.open(str(path)) as store:
        end = time.perf_counter() + SECONDS
        while time.perf_counter() < end:
            done += batch(store, size)
    return done


def library_alone(path: Path) -> int:
    """Return the number of pairs completed by a single caller."""
    with tessera.open(str(path)) as store:
        return library(store, time.perf_counter() + SECONDS)


def run_baseline(path: Path, synchronous: str, run: Callable[[Any, float], int]) -> int:
    """Run a baseline scenario on one connection and return the number of pairs completed."""
    connection = plain.connect(path, synchronous)
    done = run(connection, time.perf_counter() + SECONDS)
    connection.close()
    return done


class Table:
    """The rate, CPU time and latencies of each scenario, accumulated over rounds."""

    def __init__(self) -> None:
        self.rates: dict[str, list[float]] = defaultdict(list)
        self.cpu: dict[str, list[float]] = defaultdict(list)
        self.times: dict[str, list[float]] = defaultdict(list)

    def measure(self, name: str, scenario: Callable[..., int], *args: Any) -> None:
        """Run a scenario once and record its rate and CPU time."""
        wall = time.perf_counter()
        cpu = time.process_time()
        done = scenario(*args)
        self.rates[name].append(done / (time.perf_counter() - wall))
        self.cpu[name].append((time.process_time() - cpu) / done * 1e6)

    def rate(self, name: str) -> float:
        """Return a scenario's median rate in pairs per second."""
        return median(self.rates[name])

    def show(self) -> None:
        """Print each scenario's rate, CPU time per pair and operation latency."""
        for name, rates in self.rates.items():
            cpu = median(self.cpu[name])
            times = sorted(self.times[name])
            line = f"  {name:32} {median(rates):9,.0f} pairs/s   {cpu:7.1f} us CPU per pair"
            if times:
                p50 = times[len(times) // 2] * 1e3
                p99 = times[int(len(times) * 0.99)] * 1e3
                line += f"   p50 {p50:7.2f}  p99 {p99:7.2f} ms"
            sys.stdout.write(line + "\n")


def median(values: list[float]) -> float:
    """Return the median, taking the upper middle value for an even count."""
    return sorted(values)[len(values) // 2]


def run_round(table: Table, directory: Path) -> None:
    """Run every scenario once, each on a new store."""
    fresh = iter(range(1_000))

    def new_store() -> Path:
        path = directory / f"ours-{next(fresh)}.db"
        fill(path, TASKS)
        return path

    def new_plain_store() -> Path:
        path = directory / f"plain-{next(fresh)}.db"
        plain.fill(path, TASKS * 2)
        return path

    path = new_plain_store()
    table.measure("plain loop", run_baseline, path, "full", plain.pairs)
    table.measure("plain loop, synchronous off", run_baseline, path, "off", plain.pairs)
    table.measure("plain, batches of 100", run_baseline, path, "full", plain.batches)
    table.measure("plain loop, 8 threads", plain.threads, new_plain_store(), SECONDS, 8)
    for callers in (1, 8, 64, 256):
        name = f"loop, {callers} callers"
        table.measure(name, loop, new_store(), callers, table.times[name])
    table.measure("library, 1 caller", library_alone, new_store())
    table.measure("library, 8 threads", library_threads, new_store(), 8)
    table.measure("library, batches of 100", library_batches, new_store(), 100)


def main(rounds: int) -> None:
    """Run the rounds, then print the medians and their ratios."""
    table = Table()
    syncs = []
    for _ in range(rounds):
        with tempfile.TemporaryDirectory(prefix="tessera-queue-", dir=".") as directory:
            syncs.append(disk(Path(directory)))
            run_round(table, Path(directory))
    sys.stdout.write(f"disk: {median(syncs):,.0f} fdatasync/s; medians of {rounds} rounds of {SECONDS} s\n\n")
    table.show()
    base = table.rate("plain loop")
    cpu = median(table.cpu["loop, 64 callers"]) / median(table.cpu["plain loop, synchronous off"])
    batch = table.rate("library, batches of 100")
    for label, ratio, goal in (
        ("64 callers / plain loop", table.rate("loop, 64 callers") / base, "at least 2"),
        ("CPU of 64 callers / plain loop, synchronous off", cpu, "at most 4"),
        ("library, 1 caller / plain loop", table.rate("library, 1 caller") / base, "at least 0.4"),
        (
            "library, 8 threads / plain loop, 8 threads",
            table.rate("library, 8 threads") / table.rate("plain loop, 8 threads"),
            "at least 1.2",
        ),
        ("batches of 100 / plain batches", batch / table.rate("plain, batches of 100"), "at least 0.2"),
        ("batches of 100 / own 64 callers", batch / table.rate("loop, 64 callers"), "no goal"),
    ):
        sys.stdout.write(f"\n{label:50} {ratio:6.2f}   ({goal})")
    sys.stdout.write("\n")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 3)
