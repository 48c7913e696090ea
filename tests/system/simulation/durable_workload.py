"""Durable tasks with default settings. Each returns the values of its steps, in order."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator
from contextlib import contextmanager

import tessera
from tessera.durable import current_context
from tessera.worker import Worker
from tests.support.simulation.cluster import Node
from tests.support.simulation.scheduler import current_process
from tests.system.simulation.effects import Effects

QUEUE = "default"
MESSAGES = ("hello", "bye")
# The effects of each kind of task, one letter or word each. `None` marks a task that must die.
EFFECTS = {
    "pipeline": "abcd",
    "threaded": "abc",
    "flaky": "abc",
    "report": ["x/a", "y/a", "b"],
    "chat": MESSAGES,
    "limited": "ab",
    "doomed": None,
    "poison": None,
}
KINDS = [*EFFECTS, *[kind for kind, effects in EFFECTS.items() if effects] * 4]


def effects() -> Effects:
    """Return the effect log. A step must not capture it, or a replay would compare and restore it."""
    return current_process().effects


@contextmanager
def effect(name: str, failures: float) -> Iterator[str]:
    context = current_context()
    with effects().running(name, context.lease, context.idempotency_key, failures) as value:
        yield value


async def call(name: str, failures: float = 0) -> str:
    with effect(name, failures) as value:
        await effects().wait()
    return value


def blocking_call(name: str, failures: float = 0) -> str:
    with effect(name, failures) as value:
        effects().block()
    return value


async def careless_call(name: str) -> str:
    """Block the event loop, if the worker has a watchdog."""
    return await call(name) if current_process().runtime.scripted else blocking_call(name)


async def reply(name: str) -> str:
    with effect(name, 0) as value:
        current_context().emit(value)
        await effects().wait()
        current_context().emit(".")
    return value


async def pipeline(context: tessera.TaskContext, name: str) -> list[str]:
    first = await context.step("a", call, f"{name}/a")
    both = await asyncio.gather(
        context.step("b", call, f"{name}/b"), context.step("c", blocking_call, f"{name}/c")
    )
    await context.sleep(3)
    return [first, *both, await context.step("d", careless_call, f"{name}/d")]


def threaded(context: tessera.SyncTaskContext, name: str) -> list[str]:
    first = context.step("a", blocking_call, f"{name}/a")
    second = context.options(retries=9).step("b", blocking_call, f"{name}/b", 1)  # crashes use them too
    context.approval("Continue?")
    return [first, second, context.step("c", blocking_call, f"{name}/c")]


async def flaky(context: tessera.TaskContext, name: str) -> list[str]:
    """Fail as often as would kill a task without progress."""
    return [await context.step("call", call, f"{name}/{part}", 1) for part in "abc"]


async def chat(context: tessera.TaskContext, name: str) -> list[str]:
    return [await context.step("reply", reply, f"{name}/{await context.receive(str)}") for _ in MESSAGES]


async def limited(context: tessera.TaskContext, name: str) -> list[str]:
    step = context.options(uses="provider").step
    async with asyncio.TaskGroup() as group:
        calls = [group.create_task(step("call", call, f"{name}/{part}")) for part in "ab"]
    return [each.result() for each in calls]


async def doomed(context: tessera.TaskContext, name: str) -> None:
    await context.step("a", call, f"{name}/a", math.inf)


async def poison(name: str) -> None:
    await effects().wait()
    current_process().kill()


def create_app(store: tessera.Tessera) -> tessera.App:
    app = tessera.App(store)
    app.limit("provider", at_once=1)
    for function in (pipeline, threaded, flaky, chat, limited, doomed, poison):
        app.task(function)

    @app.task
    async def section(context: tessera.TaskContext, name: str) -> str:
        return await context.step("a", call, f"{name}/a")

    @app.task
    async def report(context: tessera.TaskContext, name: str) -> list[str]:
        sections = await context.map(section, [f"{name}/x", f"{name}/y"])
        await context.approval("Publish?")
        return [*sections, await context.step("b", call, f"{name}/b")]

    return app


def set_up(store: tessera.Tessera) -> None:
    create_app(store).setup()


def create_worker(log: Effects, node: Node, parallel: int) -> Worker:
    node.effects = log
    return create_app(node.store).worker(parallel=parallel, **node.settings)
