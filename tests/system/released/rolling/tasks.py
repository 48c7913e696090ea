"""The application that both versions run. Each paid call leaves a line in the file `calls`."""

import asyncio
import os
from pathlib import Path

import tessera
from tessera.durable import record_cost

app = tessera.App()
app.budget("tenant", usd=1_000_000)
provider = app.limit("provider:model", at_once=6)


async def call_model(call: str) -> None:
    with Path("calls").open("a") as calls:
        calls.write(f"{call} {os.environ['WORKER']}\n")
    with Path("running").open("a", buffering=1) as running:
        running.write("+1\n")
        await asyncio.sleep(0.2)
        running.write("-1\n")
    record_cost(1)


@app.task(name="research", queue="research")
async def research(context: tessera.TaskContext, number: int, steps: int) -> int:
    for step in range(steps):
        await context.options(uses=provider).step(f"ask-{step}", call_model, f"{number}/{step}")
    return number
