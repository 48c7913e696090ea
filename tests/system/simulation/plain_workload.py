"""Handlers on a plain queue, which end their leases in every way. Each returns the values of its effects."""

from __future__ import annotations

import asyncio
import math

import tessera
from tessera.worker import Park, Release, Split, Worker
from tests.support.simulation.cluster import Node
from tests.system.simulation.effects import Effects

QUEUE = "plain"
LEASE_SECONDS = 30
EFFECTS = {
    "quick": "a",
    "blocking": "a",
    "flaky": "a",
    "long": "a",
    "split": ["x/a", "y/a"],
    "parked": "a",
    "released": "a",
    "doomed": None,
}
KINDS = [*EFFECTS]


def set_up(store: tessera.Tessera) -> None:
    store.define_queue(
        QUEUE, heartbeat_seconds=5, miss_limit=4, lease_seconds=LEASE_SECONDS, backoff_base_seconds=2
    )


def create_worker(effects: Effects, node: Node, parallel: int) -> Worker:
    worker = Worker(QUEUE, node.store, parallel=parallel, grace_seconds=60, **node.settings)

    def effect(lease):
        failures = {"flaky": 1, "doomed": math.inf}.get(lease.kind, 0)
        return effects.running(f"{lease.brief['name']}/a", lease, failures=failures)

    @worker.handles("quick", "flaky", "doomed")
    async def quick(lease, context):
        with effect(lease) as value:
            await effects.wait()
        return [value]

    @worker.handles("blocking")
    def blocking(lease, context):
        with effect(lease) as value:
            effects.block()
        return [value]

    @worker.handles("long")
    async def long(lease, context):
        with effect(lease) as value:
            for _ in range(5):
                context.progress("working")
                await asyncio.sleep(LEASE_SECONDS / 4)
        return [value]

    @worker.handles("split")
    async def split(lease, context):
        if lease.children:
            return [value for child in lease.children for value in child.output]
        return Split([{"kind": "quick", "brief": {"name": f"{lease.brief['name']}/{part}"}} for part in "xy"])

    @worker.handles("parked")
    async def parked(lease, context):
        return await quick(lease, context) if lease.inputs else Park("Continue?")

    @worker.handles("released")
    async def released(lease, context):
        return await quick(lease, context) if lease.attempts > 1 else Release(2)

    return worker
