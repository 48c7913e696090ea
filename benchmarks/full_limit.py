"""Measure the share of a full limit that is in use, on SQLite and on a PostgreSQL that is 2 and 10 ms away.

Three workers run half-second steps under `at_once=32`, which allows 64 steps per second.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.delay_proxy import proxied
from benchmarks.remote_limits import DELAYS_MS, LOADS, Load, enqueue, workers
from benchmarks.server_cpu import ServerCpu
from tessera.testing.postgres import Server, database

FULL = LOADS[0]._replace(at_once=32)
WORKFLOWS_PER_ROUND = 100


def measure(url: str, load: Load, rounds: int, *counters: Callable[[], float]) -> str:
    """Return table cells with the median share of the rounds, and the growth of each counter per step."""
    rates = []
    with workers(url, load) as shared:
        time.sleep(2)
        first_step = sum(shared.steps)
        before = {counter: counter() for counter in counters}
        for _ in range(rounds):
            start = time.perf_counter()
            steps_before = sum(shared.steps)
            time.sleep(load.interval_seconds)
            rates.append((sum(shared.steps) - steps_before) / (time.perf_counter() - start))
        steps = sum(shared.steps) - first_step
        costs = [f"{(counter() - before[counter]) / steps:.1f}" for counter in counters]
    share = median(rates) * load.step_seconds / load.at_once
    return " | ".join([f"{share:.2f}", *costs])


def main() -> None:
    """Run the benchmark and print a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.full_limit", description=__doc__)
    add = parser.add_argument
    add("--rounds", type=int, default=3, help="(default: %(default)s)")
    add("--parallel", type=int, default=FULL.parallel, help="slots per worker (default: %(default)s)")
    add("--directory", type=Path, default="/var/tmp", help="on the disk to measure (default: %(default)s)")
    arguments = parser.parse_args()
    load = FULL._replace(parallel=arguments.parallel)
    workflows = WORKFLOWS_PER_ROUND * (arguments.rounds + 1)
    print("| Store | Share of the limit in use | Round trips | Server CPU (ms) |\n|---|--:|--:|--:|")
    with (
        tempfile.TemporaryDirectory(prefix="tessera-limits-", dir=arguments.directory) as directory,
        Server(Path(directory)) as server,
    ):
        for delay_ms in DELAYS_MS:
            with database(server.dsn) as dsn, proxied(dsn) as (url, link):
                enqueue(dsn, load, workflows)
                link.delay_seconds = delay_ms / 1_000
                trips = partial(getattr, link, "round_trips")
                cells = measure(url, load, arguments.rounds, trips, ServerCpu(dsn).milliseconds)
                print(f"| PostgreSQL, {delay_ms} ms | {cells} |", flush=True)
        file = f"{directory}/tessera.db"
        enqueue(file, load, workflows)
        print(f"| SQLite | {measure(file, load, arguments.rounds)} | | |")


if __name__ == "__main__":
    main()
