"""Generate the reference page of the public Python API from its docstrings."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

import tessera
from generators.docstrings import parse, sections, signature
from generators.writing import NOTE
from tessera import durable, testing, worker
from tessera.api.operations import OPERATIONS

_SOURCE = tessera.__path__[0]
_TESTING = (
    "run_task",
    "run_task_async",
    "run_handler",
    "run_handler_async",
    "TaskRun",
    "capture_tasks",
    "CapturedTasks",
)
_TESTING += ("temporary_store", "World", "serving", "Service", "open_on_loop", "die_at")
_DURABLE = ("App", "Task", "Handle", "TaskContext", "SyncTaskContext", "TaskFailed")
# Users never call these constructors.
_INTERNAL = (
    tessera.AsgiApp,
    worker.Context,
    durable.Task,
    durable.Handle,
    durable.TaskContext,
    durable.SyncTaskContext,
)
PUBLIC: dict[str, Any] = {
    **{f"tessera.{name}": getattr(tessera, name) for name in _DURABLE},
    **{f"tessera.durable.{name}": getattr(durable, name) for name in durable.__all__ if name not in _DURABLE},
    **{f"tessera.{name}": getattr(tessera, name) for name in ("open", "Tessera", "Client", "AsyncClient")},
    **{
        f"tessera.{name}": getattr(tessera, name)
        for name in (
            "serve",
            "asgi_app",
            "AsgiApp",
            "restore",
            "new_epoch",
            "migrate_store",
            "doctor",
            "TesseraError",
        )
    },
    **{f"tessera.worker.{name}": getattr(worker, name) for name in ("Worker", *worker.__all__)},
    **{f"tessera.testing.{name}": getattr(testing, name) for name in _TESTING},
}


def page() -> str:
    """Return the page. Operations are left to their own page, and inherited methods to the base class."""
    lines = [
        "# Python API",
        NOTE,
        "The public classes and functions. The store methods that map to a single operation, such as",
        "`enqueue` and `claim`, are described under [operations](verbs.md). See also the",
        "[responses](answers.md) and [errors](errors.md). `TesseraDurability`, for Pydantic AI, is described",
        "under [agent frameworks](../guides/frameworks.md).",
        "",
    ]
    for name, thing in PUBLIC.items():
        lines += _entry("##", name, thing)
        for member_name, member in members(thing):
            is_listed = issubclass(thing, tessera.Tessera | tessera.AsyncClient) and (
                member_name in OPERATIONS or (thing is not tessera.Tessera and member_name not in vars(thing))
            )
            if not is_listed:
                lines += _entry("###", f"{thing.__name__}.{member_name}", member)
    return "\n".join(lines)


def members(thing: Any) -> Iterator[tuple[str, Any]]:
    """Yield a class's hand-written constructor and its public methods and properties."""
    for name in dir(thing) if inspect.isclass(thing) else ():
        member = inspect.getattr_static(thing, name)
        function = inspect.unwrap(getattr(member, "fget", None) or getattr(member, "func", member))
        is_ours = inspect.isfunction(function) and function.__code__.co_filename.startswith(_SOURCE)
        is_constructor = name == "__init__" and thing not in _INTERNAL and not issubclass(thing, Exception)
        if is_ours and (is_constructor or not name.startswith("_")):
            yield name, member


def _entry(level: str, name: str, thing: Any) -> list[str]:
    docstring = parse(thing)
    lines = [f"{level} `{name}`", ""]
    if inspect.isfunction(thing):
        prefix = "async " if inspect.iscoroutinefunction(thing) else ""
        lines += [f"`{prefix}{thing.__name__}{signature(thing)}`", ""]
    return [*lines, docstring.text, "", *sections(docstring)]
