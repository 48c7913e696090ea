"""An app with default settings: healthy pipelines and tasks that misbehave. Steps append to an effect log."""

import asyncio
import ctypes
import os
import sys
import time

import tessera

app = tessera.App()


def log(*words):
    with open(os.environ["EFFECTS"], "a") as file:
        file.write(" ".join(map(str, [os.getpid(), *words])) + "\n")


async def call(number: int, stage: int, seconds: float) -> int:
    log("step", number, stage, seconds)
    await asyncio.sleep(seconds)
    return number * stage


def blocking_call(number: int, stage: int, seconds: float) -> int:
    log("step", number, stage, seconds)
    time.sleep(seconds)
    return number * stage


@app.task
async def pipeline(context: tessera.TaskContext, number: int) -> list[int]:
    first = await context.step("call", call, number, 1, 7)
    both = await asyncio.gather(*(context.step("call", call, number, 2, seconds) for seconds in (1, 4)))
    return [first, *both, await context.step("call", call, number, 3, 0)]


@app.task
def sync_pipeline(context: tessera.SyncTaskContext, number: int) -> list[int]:
    stages = ((1, 7), (2, 1), (2, 4), (3, 0))
    return [context.step("call", blocking_call, number, *stage) for stage in stages]


# An outage uses no attempt, but a crash does.
single_attempt = app.task(sync_pipeline.function, name="single_attempt", retries=0)


@app.task
async def segfault() -> None:
    await asyncio.sleep(2)
    log("death")
    ctypes.string_at(0)


@app.task
async def block(context: tessera.TaskContext) -> int:
    async def with_a_sync_client() -> int:
        return blocking_call(-1, 1, 22)

    return await context.step("call", with_a_sync_client)


@app.task
def hang() -> None:
    time.sleep(9_999)


@app.task
async def leave() -> None:
    sys.exit(0)
