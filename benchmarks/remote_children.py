"""Measure the ceilings that the children of one task meet on a PostgreSQL server that is 2 ms away.

Three workers with 16 slots run the children of one tenant's `context.map`. Each has one step with a cost.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from contextlib import ExitStack, closing
from typing import Any, NamedTuple

import tessera
from benchmarks.delay_proxy import SPAWN, proxied
from benchmarks.durable import Quiet
from tessera.durable import record_cost
from tessera.testing.postgres import Server, database

WORKERS = 3
DELAY_SECONDS = 0.002


class Load(NamedTuple):
    """The children of one task, and the limit on their steps."""

    name: str
    children: int
    step_seconds: float = 0
    at_once: int = 1_000
    turns_by: str | None = None


LOADS = (
    Load("empty steps", 800),
    Load("empty steps, with `turns_by`", 800, turns_by="tenant"),
    Load("half-second steps at a full limit, which allows 16 per second", 200, 0.5, at_once=8),
)


def declare(url: str, load: Load) -> Any:
    """Return the parent task."""
    app = tessera.App(url, turns_by=load.turns_by)
    limit = app.limit("provider", at_once=load.at_once)
    app.budget("tenant", usd=1_000_000)

    async def call_model() -> None:
        await asyncio.sleep(load.step_seconds)
        record_cost(0.01, model="model")

    @app.task
    async def child(context: tessera.TaskContext, number: int) -> None:
        await context.options(uses=limit).step("call", call_model)

    @app.task
    async def parent(context: tessera.TaskContext) -> None:
        await context.map(child, range(load.children))

    return parent.options(labels={"tenant": "acme"})


def work(url: str, load: Load, started: Any) -> None:
    """Run a worker until it is killed."""
    worker = declare(url, load).app.worker(listener=Quiet())
    started.wait()
    worker.run()


def measure(server: str, load: Load) -> float:
    """Return the children per second."""
    started = SPAWN.Barrier(WORKERS + 1, timeout=120)
    with database(server) as dsn, proxied(dsn) as (url, link), ExitStack() as stack:
        parent = declare(dsn, load)
        stack.enter_context(closing(parent.app)).setup()
        link.delay_seconds = DELAY_SECONDS
        for _ in range(WORKERS):
            process = SPAWN.Process(target=work, args=(url, load, started))
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
        started.wait()
        start = time.perf_counter()
        parent.enqueue().result(timeout=600)
        return load.children / (time.perf_counter() - start)


def main() -> None:
    """Run the benchmark and print a Markdown table."""
    argparse.ArgumentParser(prog="python -m benchmarks.remote_children", description=__doc__).parse_args()
    print("| Children with | Per second |\n|---|--:|")
    with Server() as server:
        for load in LOADS:
            print(f"| {load.name} | {measure(server.dsn, load):,.0f} |", flush=True)


if __name__ == "__main__":
    main()
