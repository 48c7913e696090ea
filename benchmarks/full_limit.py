"""Measure the share of a full limit that is in use, on SQLite and on a PostgreSQL that is 2 and 10 ms away.

Three workers run half-second steps under `at_once=32`, which allows 64 steps per second.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path
from statistics import median

from benchmarks.delay_proxy import Link, proxied
from benchmarks.remote_limits import DELAYS_MS, LOADS, Load, enqueue, workers
from tessera.testing_postgres import Server, database

FULL = LOADS[0]._replace(at_once=32)
WORKFLOWS_PER_ROUND = 100


def measure(name: str, url: str, load: Load, rounds: int, link: Link | None = None) -> None:
    """Print a table row with the median of the rounds."""
    rates = []
    trips = []
    with workers(url, load) as shared:
        time.sleep(2)
        for _ in range(rounds):
            start = time.perf_counter()
            steps_before = sum(shared.steps)
            trips_before = link.round_trips if link else 0
            time.sleep(load.interval_seconds)
            steps = sum(shared.steps) - steps_before
            rates.append(steps / (time.perf_counter() - start))
            trips.append((link.round_trips - trips_before) / steps if link else 0)
    share = median(rates) * load.step_seconds / load.at_once
    print(f"| {name} | {load.workers * load.parallel} | {share:.2f} | {median(trips):.1f} |", flush=True)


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
    print("| Store | Slots | Share of the limit in use | Round trips per step |\n|---|--:|--:|--:|")
    with (
        tempfile.TemporaryDirectory(prefix="tessera-limits-", dir=arguments.directory) as directory,
        Server(Path(directory)) as server,
    ):
        for delay_ms in DELAYS_MS:
            with database(server.dsn) as dsn, proxied(dsn) as (url, link):
                enqueue(dsn, load, workflows)
                link.delay_seconds = delay_ms / 1_000
                measure(f"PostgreSQL, {delay_ms} ms", url, load, arguments.rounds, link)
        file = f"{directory}/tessera.db"
        enqueue(file, load, workflows)
        measure("SQLite", file, load, arguments.rounds)


if __name__ == "__main__":
    main()
