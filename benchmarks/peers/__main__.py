"""Compare the workers of Tessera and other queues with an empty handler, each at its durable setting.

`make bench-peers` installs the dependencies. Progress goes to stderr, and the results to stdout as Markdown.
For the method, see benchmarks/README.md.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import platform
import re
import sys
import tempfile
import time
import traceback
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import psycopg

from benchmarks.peers.measure import Plan, measure
from benchmarks.peers.report import CONCURRENCIES, FILE, HTTP, POSTGRES, Results, markdown, write_csv
from benchmarks.postgres import SETTINGS
from benchmarks.queue import disk
from tessera.testing.postgres import Server

# For each name on the command line: the product's label, and its class in this package.
PRODUCTS = {
    "tessera-file": (FILE, "tessera:OnFile"),
    "huey": ("huey", "huey:Huey"),
    "dbos": ("DBOS", "dbos:Dbos"),
    "tessera-http": (HTTP, "tessera:OverHttp"),
    "bullmq": ("BullMQ", "bullmq:Bullmq"),
    "tessera-postgres": (POSTGRES, "tessera:OnPostgres"),
    "pgqueuer": ("pgqueuer", "pgqueuer:Pgqueuer"),
    "procrastinate": ("procrastinate", "procrastinate:Procrastinate"),
}
ON_POSTGRES = {"tessera-postgres", "pgqueuer", "procrastinate"}


def parse_arguments() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.peers", description=__doc__)
    add = parser.add_argument
    add("products", nargs="*", metavar="PRODUCT", help=f"{', '.join(PRODUCTS)} (default: all)")
    add("--rounds", type=int, default=3, help="default: %(default)s")
    add("--seconds", type=float, default=1.0, help="of each throughput measurement (default: %(default)s)")
    add("--concurrency", type=int, choices=CONCURRENCIES, action="append", help="repeatable (default: all)")
    add("--directory", type=Path, default="/var/tmp", help="on the disk to measure (default: %(default)s)")
    add("--csv", type=Path, metavar="FILE", help="also write the results to FILE, unless a product fails")
    arguments = parser.parse_args()
    if unknown := set(arguments.products) - set(PRODUCTS):
        parser.error(f"unknown product {', '.join(sorted(unknown))}: choose from {', '.join(PRODUCTS)}")
    if arguments.rounds < 1 or arguments.seconds <= 0:
        parser.error("--rounds and --seconds must be positive")
    if arguments.csv and (arguments.csv.is_dir() or not arguments.csv.parent.is_dir()):
        parser.error(f"cannot write {arguments.csv}: --csv must name a file in an existing directory")
    return arguments


def processor() -> str:
    """Return the processor's model, or its architecture if the system does not report one."""
    info = Path("/proc/cpuinfo")
    model = re.search(r"model name\s*: (.+)", info.read_text()) if info.exists() else None
    return model[1] if model else platform.machine()


def run_rounds(plans: dict[str, Plan], rounds: int, directory: Path) -> tuple[Results, float]:
    """Run interleaved rounds. Return the results of the products that never failed, and the sync rate."""
    results: Results = {label: [] for label in plans}
    syncs = []
    with ExitStack() as stack:
        spawn = multiprocessing.get_context("spawn")
        producers = {label: stack.enter_context(ProcessPoolExecutor(1, spawn)) for label in plans}
        for number in range(1, rounds + 1):
            syncs.append(disk(directory))
            for label, earlier in list(results.items()):
                start = time.monotonic()
                previous = earlier[-1] if earlier else None
                try:
                    earlier.append(producers[label].submit(measure, plans[label], previous).result())
                except Exception:
                    print(
                        f"{label} failed and is omitted from the results:\n{traceback.format_exc()}",
                        file=sys.stderr,
                    )
                    del results[label]
                    continue
                rates = " / ".join(f"{rate:,.0f}" for rate in earlier[-1].throughput.values())
                seconds = time.monotonic() - start
                print(f"round {number}, {label}: {rates} tasks/s (took {seconds:.0f} s)", file=sys.stderr)
    return results, median(syncs)


def main() -> None:
    """Run the comparison and print its results. Exit with status 1 if a product failed."""
    arguments = parse_arguments()
    names = [name for name in PRODUCTS if name in (arguments.products or PRODUCTS)]
    software = f"Python {platform.python_version()}"
    dsn = ""
    with ExitStack() as stack:
        temporary = tempfile.TemporaryDirectory(prefix="tessera-peers-", dir=arguments.directory.resolve())
        directory = Path(stack.enter_context(temporary))
        if ON_POSTGRES.intersection(names):
            directory.chmod(0o755)  # under root, the server runs as another user
            (directory / "postgres").mkdir(0o700)
            dsn = stack.enter_context(Server(directory / "postgres", SETTINGS)).dsn
            with psycopg.connect(dsn) as connection:
                release = connection.info.parameter_status("server_version").split()[0]
            software += f", PostgreSQL {release} on a Unix socket with synchronous commits"
        plans = {
            PRODUCTS[name][0]: Plan(
                product=f"benchmarks.peers.{PRODUCTS[name][1]}",
                directory=directory,
                postgres=dsn if name in ON_POSTGRES else "",
                seconds=arguments.seconds,
                concurrencies=tuple(arguments.concurrency or CONCURRENCIES),
            )
            for name in names
        }
        results, syncs = run_rounds(plans, arguments.rounds, directory)
    machine = f"{processor()}, {os.cpu_count()} cores, {syncs:,.0f} syncs per second"
    conditions = f"Rounds: {arguments.rounds}. {machine}, {software}."
    if results:
        print(markdown(results), end="\n\n")
        print(conditions)
    if failed := [label for label in plans if label not in results]:
        sys.exit(f"Could not measure {', '.join(failed)}: see the errors above.")
    if arguments.csv:
        write_csv(arguments.csv, results, conditions)


if __name__ == "__main__":
    main()
