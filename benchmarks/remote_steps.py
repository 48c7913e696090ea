"""Compare durable steps with DBOS on a PostgreSQL server that is 0, 2 and 20 ms away.

Each worker is a process whose workflows run empty async steps, one after another. A loopback proxy adds the
delay, and counts what the workers send. Rates are medians of interleaved rounds.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, MutableSequence
from contextlib import ExitStack, closing
from functools import partial
from importlib.metadata import version
from pathlib import Path
from statistics import median

import tessera
from benchmarks.delay_proxy import SPAWN, Link, proxied
from benchmarks.durable import TEXT, Doc, Quiet
from benchmarks.postgres import SETTINGS
from benchmarks.queue import disk
from tessera.testing.postgres import Server, database

DELAYS_MS = (20, 2, 0)
FLEETS = ((1, 1), (8, 1), (1, 16), (2, 16), (4, 16), (8, 16))  # workers, and workflows per worker
STEPS_MAX = 100_000  # per workflow; the workers are killed long before
START_SECONDS_MAX = 120
SETTLE_SECONDS = 0.5
OPERATIONS = 100
COUNTING_DELAY_SECONDS = 0.005  # longer than a client takes to send one round trip's statements


def run_tessera(url: str, flows: range, steps: MutableSequence[int]) -> None:
    """Run a worker with the numbered workflows, each of which counts its steps in `steps`."""
    app = tessera.App(url)

    async def echo(doc: Doc) -> Doc:
        return doc

    @app.task
    async def flow(context: tessera.TaskContext, index: int) -> None:
        for number in range(STEPS_MAX):
            await context.step("echo", echo, Doc(number, TEXT))
            steps[index] += 1

    flow.enqueue_many(flows)
    app.worker(parallel=len(flows), listener=Quiet()).run(drain=True)


def run_dbos(url: str, flows: range, steps: MutableSequence[int]) -> None:
    """Run the numbered workflows in DBOS, each of which counts its steps in `steps`."""
    from dbos import DBOS

    DBOS(
        config={
            "name": "steps",
            "system_database_url": url,
            "log_level": "ERROR",
            "executor_id": str(flows[0]),
        }
    )

    @DBOS.step()
    async def echo(doc: Doc) -> Doc:
        return doc

    @DBOS.workflow()
    async def flow(index: int) -> None:
        for number in range(STEPS_MAX):
            await echo(Doc(number, TEXT))
            steps[index] += 1

    async def run() -> None:
        DBOS.launch()
        await asyncio.gather(*map(flow, flows))

    asyncio.run(run())


PRODUCTS = {"Tessera": run_tessera, "DBOS": run_dbos}


def step_rates(
    server: str, product: str, workers: int, each: int, seconds: float
) -> Iterator[tuple[int, float, float]]:
    """Yield each delay with the steps per second and the round trips per step."""
    steps = SPAWN.RawArray("q", workers * each)
    with database(server) as dsn, proxied(dsn) as (url, link), ExitStack() as stack:
        for first in range(0, len(steps), each):
            process = SPAWN.Process(target=PRODUCTS[product], args=(url, range(first, first + each), steps))
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
            wait_for_steps(steps, 1)  # the first worker creates the tables
            link.delay_seconds = max(DELAYS_MS) / 1_000  # leaves CPU time for the others to start
        wait_for_steps(steps, len(steps))
        for delay_ms in DELAYS_MS:
            link.delay_seconds = delay_ms / 1_000
            time.sleep(SETTLE_SECONDS)
            start = time.perf_counter()
            before = sum(steps)
            trips = link.round_trips
            time.sleep(seconds)
            made = sum(steps) - before
            yield delay_ms, made / (time.perf_counter() - start), (link.round_trips - trips) / made


def wait_for_steps(steps: MutableSequence[int], flows: int) -> None:
    """Wait until the first `flows` workflows have each finished a step."""
    deadline = time.monotonic() + START_SECONDS_MAX
    while not all(steps[:flows]):
        if time.monotonic() > deadline:
            sys.exit("A worker did not start: see its error above.")
        time.sleep(0.05)


def traffic(link: Link, prepare: Callable[[int], object], run: Callable[[int], object]) -> str:
    """Return table cells with the traffic per operation: the difference between a short and a long run."""
    totals = []
    for count in (10, 10, 10 + OPERATIONS):  # the first run opens the connections
        prepare(count)
        trips = link.round_trips
        statements = link.statements
        run(count)
        totals.append((link.round_trips - trips, link.statements - statements))
    return " | ".join(f"{(long - short) / OPERATIONS:.1f}" for _, short, long in zip(*totals, strict=True))


def print_traffic(server: str) -> None:
    """Print the round trips and statements of Tessera's operations, one at a time."""
    with database(server) as dsn, proxied(dsn) as (url, link), closing(tessera.App(url)) as app:

        @app.task
        async def flow(context: tessera.TaskContext, steps: int) -> None:
            for _ in range(steps):
                await context.step("pause", asyncio.sleep, 0)

        def enqueue(steps: int, count: int) -> None:
            for _ in range(count):
                flow.enqueue(steps)

        def work(_: int) -> None:
            app.worker(parallel=1, listener=Quiet()).run(drain=True)

        link.delay_seconds = COUNTING_DELAY_SECONDS
        print("| Operation | Round trips | Statements |\n|---|--:|--:|")
        print(f"| enqueue | {traffic(link, work, partial(enqueue, 0))} |")
        print(f"| step | {traffic(link, flow.enqueue, work)} |")
        print(f"| task without steps | {traffic(link, partial(enqueue, 0), work)} |")
        print(f"| task with one step | {traffic(link, partial(enqueue, 1), work)} |\n", flush=True)


def print_rates(server: str, fleets: list[tuple[int, int]], rounds: int, seconds: float) -> None:
    """Measure both products and print their step rates."""
    samples = defaultdict(list)
    for workers, each in fleets * rounds:
        for product in PRODUCTS:
            print(f"{product}: {workers} workers with {each} workflows each", file=sys.stderr)
            for delay_ms, *sample in step_rates(server, product, workers, each, seconds):
                samples[product, delay_ms, workers, each].append(sample)
    print("| Delay (ms) | Workers | Workflows each | Tessera | DBOS | Ratio | Round trips per step |")
    print("|--:" * 7 + "|")
    for row in ((delay_ms, *fleet) for delay_ms in DELAYS_MS for fleet in fleets):
        (ours, our_trips), (theirs, their_trips) = (
            map(median, zip(*samples[product, *row], strict=True)) for product in PRODUCTS
        )
        print(
            f"| {' | '.join(map(str, row))} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.1f} "
            f"| {our_trips:.2f} and {their_trips:.2f} |"
        )


def main() -> None:
    """Run the comparison and print Markdown tables."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.remote_steps", description=__doc__)
    add = parser.add_argument
    add("--rounds", type=int, default=3, help="0 only counts round trips (default: %(default)s)")
    add("--seconds", type=float, default=2.0, help="of each measurement (default: %(default)s)")
    add("--workers", type=int, choices=(1, 2, 4, 8), action="append", help="repeatable (default: all)")
    add("--directory", type=Path, default="/var/tmp", help="on the disk to measure (default: %(default)s)")
    arguments = parser.parse_args()
    fleets = [fleet for fleet in FLEETS if not arguments.workers or fleet[0] in arguments.workers]
    with tempfile.TemporaryDirectory(prefix="tessera-steps-", dir=arguments.directory) as directory:
        syncs = disk(Path(directory))
        with Server(Path(directory), SETTINGS | {"max_connections": "300"}) as server:
            print_traffic(server.dsn)
            if arguments.rounds > 0:
                print_rates(server.dsn, fleets, arguments.rounds, arguments.seconds)
    print(f"\nRounds: {arguments.rounds}. DBOS {version('dbos')}, {syncs:,.0f} syncs per second.")


if __name__ == "__main__":
    main()
