"""The fleet's app: half-second model calls under a provider's limit, charged to their tenants."""

import asyncio
import os
from pathlib import Path

import tessera
from tessera.durable import record_cost

STEPS = 2
CALL_USD = 0.25

app = tessera.App()
provider = app.limit("provider:model", at_once=int(os.environ.get("CALLS_AT_ONCE", "100")))


def note_call(name: str) -> None:
    with Path("calls").open("a") as calls:
        calls.write(f"{name} {os.getpid()}\n")


async def ask_model(name: str) -> None:
    note_call(name)
    await asyncio.sleep(0.5)
    record_cost(CALL_USD)


@app.task
async def research(context: tessera.TaskContext, number: int) -> None:
    for step in range(STEPS):
        await context.options(uses=provider).step("ask", ask_model, f"{number}.{step}")
