"""Find out what a suspended asyncio task is waiting for.

A branch that waits for another branch cannot continue by itself. One that waits for a socket or a thread can,
so its task must not be suspended yet. Unknown awaits count as external, which at worst keeps a lease longer.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Container
from enum import Enum, auto
from functools import cache
from typing import Any, Final

from tessera.worker.activity import frames_of

_PRIMITIVES: Final = ("asyncio.locks", "asyncio.queues")
# Code that awaits plain futures only to coordinate asyncio tasks. So does the OpenAI Agents SDK.
_COORDINATION: Final = re.compile(
    r"asyncio\.(tasks:(?!sleep)|taskgroups)|anyio\.|langgraph\.|pydantic_(ai|graph)\."
)
# Code that waits for I/O through a synchronization primitive, or within one of those packages.
_IO: Final = re.compile(r"anyio\..*:.*(Socket|thread|wait_(read|writ)able)|psycopg|httpcore")


class Awaited(Enum):
    """What can wake an asyncio task."""

    BRANCH = auto()  # the function's own branches, steps and waits
    LOCK = auto()  # a lock or semaphore that another branch holds
    EXTERNAL = auto()


def awaited_by(
    task: asyncio.Task[Any], branches: Container[object], is_shared: Callable[[object], bool]
) -> Awaited:
    """Classify what `task` waits for. `branches` has the asyncio tasks of the same task function."""
    future = getattr(task, "_fut_waiter", None)
    if isinstance(future, asyncio.Task):
        return Awaited.BRANCH if future in branches else Awaited.EXTERNAL
    if hasattr(future, "_children"):  # `asyncio.gather`
        return Awaited.BRANCH
    frames = list(frames_of(task.get_coro()))
    primitive = None
    while frames and frames[-1].f_globals.get("__name__") in _PRIMITIVES:
        primitive = frames.pop().f_locals.get("self")
    name = f"{frames[-1].f_globals.get('__name__')}:{frames[-1].f_code.co_qualname}" if frames else ""
    if _IO.match(name):
        return Awaited.EXTERNAL
    if primitive is None:
        is_sdk = name.startswith("agents.") and _is_agents_sdk(str(frames[-1].f_globals.get("__file__")))
        return Awaited.BRANCH if is_sdk or _COORDINATION.match(name) else Awaited.EXTERNAL
    globals_ = list(frames[-1].f_globals.values()) if frames else []
    if is_shared(primitive) or any(value is primitive for value in globals_):
        return Awaited.EXTERNAL  # other tasks share it
    return Awaited.LOCK if isinstance(primitive, asyncio.Lock | asyncio.Semaphore) else Awaited.BRANCH


def passes_errors_on(task: asyncio.Task[Any]) -> bool:
    """Return True if `task` awaits other tasks in such a way that their exceptions reach it."""
    future = getattr(task, "_fut_waiter", None)
    frames = list(frames_of(task.get_coro()))
    is_in_group = bool(frames) and frames[-1].f_code.co_name in ("__aexit__", "_aexit", "wait_for")
    return isinstance(future, asyncio.Task) or hasattr(future, "_children") or is_in_group


@cache
def _is_agents_sdk(file: str) -> bool:
    """Return True for a file of the OpenAI Agents SDK. Many applications have their own package `agents`."""
    from importlib.metadata import distributions  # imported lazily: it takes 20 ms

    return any(
        file.startswith(str(each.locate_file("agents"))) for each in distributions(name="openai-agents")
    )
