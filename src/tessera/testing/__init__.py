"""Test helpers: `run_task`, a fake clock, a temporary store, a service subprocess and crash injection.

Example:
    world = World()
    with temporary_store(world) as store:
        store.define_queue("mail", lease_seconds=10)
        store.enqueue(queue="mail", kind="send", brief={})
        store.claim("mail", "worker-1")
        world.pass_seconds(10)  # the lease expires without any sleeping
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from tessera.testing.loop_thread import LoopThread, open_on_loop
from tessera.testing.subprocesses import DEATH, Service, die_at, serving
from tessera.testing.world import World, temporary_store

if TYPE_CHECKING:
    from tessera.testing.runs import (
        CapturedTasks,
        capture_tasks,
        run_handler,
        run_handler_async,
        run_task,
        run_task_async,
    )
    from tessera.testing.simulation import TIMEOUT, TaskRun

__all__ = [
    "DEATH", "TIMEOUT", "CapturedTasks", "LoopThread", "Service", "TaskRun", "World", "capture_tasks",
    "die_at", "open_on_loop", "run_handler", "run_handler_async", "run_task", "run_task_async", "serving",
    "temporary_store",
]  # fmt: skip

_MODULE_OF = {
    "TIMEOUT": "simulation",
    "TaskRun": "simulation",
    "CapturedTasks": "runs",
    "capture_tasks": "runs",
    "run_handler": "runs",
    "run_handler_async": "runs",
    "run_task": "runs",
    "run_task_async": "runs",
}


def __getattr__(name: str) -> Any:
    """Import the task runners on first use, because they load the worker."""
    if name not in _MODULE_OF:
        raise AttributeError(f"module 'tessera.testing' has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULE_OF[name]}"), name)
