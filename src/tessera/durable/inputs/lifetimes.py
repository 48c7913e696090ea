"""Tell the data of one run of a task function from state that outlives the run.

A replay rebuilds the run's own data, so that data must be the same each time. Long-lived state, such as a
cache or a call counter, changes between runs, and a replay must neither compare nor overwrite it.
"""

from __future__ import annotations

import dis
import gc
import inspect
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from itertools import islice
from types import CellType, CodeType, FrameType, FunctionType, MethodType, ModuleType
from typing import Any, Final, NamedTuple

from tessera.durable.hints import underlying
from tessera.durable.inputs.objects import SCALARS, attributes_of, cells_of, is_own_class, is_own_module

QUICK_SEARCH_OBJECTS_MAX: Final = 200
FULL_SEARCH_OBJECTS_MAX: Final = 200_000
_WRAPPERS: Final = (CellType, MethodType, partial, type(lru_cache(len)))


class Lifetimes:
    """Knows the objects that a task function could reach before its run began.

    Attributes:
        package: The top-level package of the task function.
        code: The task function's code, if it has any.
        older: Long-lived objects by id.
        names: The names of those that are held directly by a global or captured variable.
        oversized: Objects by id that have proved too large to read for every step.
    """

    def __init__(self, task_function: Any) -> None:
        inner = underlying(task_function)
        self.package = str(getattr(inner, "__module__", "")).partition(".")[0]
        self.code: CodeType | None = getattr(inner, "__code__", None)
        self.names: dict[int, str] = {}
        self.oversized: dict[int, object] = {}
        self._roots = [task_function, inner]
        self.older = self._search(QUICK_SEARCH_OBJECTS_MAX, self.names)

    @cached_property
    def all_older(self) -> dict[int, object]:
        """Long-lived objects by id, from a search that is too slow to make for every run."""
        return self._search(FULL_SEARCH_OBJECTS_MAX, {})

    def _search(self, limit: int, names: dict[int, str]) -> dict[int, object]:
        found: dict[int, object] = {}
        queue = list(self._roots)
        for value in queue:
            if type(value) not in SCALARS and id(value) not in found:
                found[id(value)] = value
                if len(queue) < limit:
                    with suppress(Exception):  # a proxy, or a container that another thread is changing
                        queue += islice(self._referents(value, names), limit // 4)
        return found

    def _referents(self, value: Any, names: dict[int, str]) -> Iterable[object]:
        kind: Any = type(value)
        if kind is FunctionType and is_own_module(value.__module__, self.package):
            used, cells, scope = names_in(value.__code__).used, cells_of(value), value.__globals__
            named = [(name, scope[name]) for name in used if name in scope]
            named += [(name, item) for name, cell in cells.items() for item in gc.get_referents(cell)]
            for holder in [vars(item) for _, item in named if isinstance(item, ModuleType | type)]:
                named += [(name, holder[name]) for name in used if name in holder]
            for name, item in named if value in self._roots else ():
                names[id(item)] = name
            return [*(item for _, item in named), *cells.values(), value.__defaults__]
        if issubclass(kind, dict | list | tuple | set | deque):
            return value.values() if isinstance(value, dict) else value
        if kind in _WRAPPERS:
            return gc.get_referents(value)
        is_closed = kind.__module__.startswith(("tessera.", "asyncio.", "builtins", "logging"))
        if is_closed or issubclass(kind, type):
            return ()
        is_own = is_own_class(kind, self.package)
        return [
            item for name, item in attributes_of(value).items() if is_own or "state" in name or name[0] != "_"
        ]


class Names(NamedTuple):
    """The globals and attributes that code uses, the closure cells it assigns, and its loop variables."""

    used: tuple[str, ...]
    assigned: set[str]
    looped: list[tuple[str, range]]  # with the bytecode offsets of the loop


@lru_cache(maxsize=1024)
def names_in(code: CodeType) -> Names:
    """Return the names in a function's code. `used` and `assigned` include its nested functions."""
    nested = [names_in(each) for each in code.co_consts if isinstance(each, CodeType)]
    used = sorted({*code.co_names, *(name for each in nested for name in each.used)})
    names = Names(tuple(used), {name for each in nested for name in each.assigned}, [])
    loop = None  # while its variables are being assigned
    for instruction in dis.get_instructions(code):
        operation, name = instruction.opname, instruction.argval
        if operation == "STORE_DEREF":
            names.assigned.add(name)
        if loop and operation.startswith("STORE_"):  # Python 3.13 combines two instructions
            stored = name[: operation.count("STORE_")] if isinstance(name, tuple) else [name]
            names.looped.extend((each, loop) for each in stored)
        elif not operation.startswith(("UNPACK_", "EXTENDED_ARG")):
            loop = range(instruction.offset, name) if operation == "FOR_ITER" else None
    return names


def run_frames() -> list[FrameType]:
    """Return the caller's stack frames that belong to the current run, innermost first."""
    frames: list[FrameType] = []
    frame, end = inspect.currentframe(), None
    while frame := frame and frame.f_back:
        module = frame.f_globals.get("__name__", "")
        if module in ("tessera.durable.run", "asyncio.events", "asyncio.runners"):
            break
        if not module.startswith("tessera."):
            frames.append(frame)
            end = len(frames) if frame.f_code.co_flags & inspect.CO_COROUTINE else end
    return frames[:end]  # uvloop has no frames of its own


def loop_items(frames: list[FrameType]) -> list[object]:
    """Return the current items of the `for` loops that the frames are in, without counters beside them."""
    items = [
        frame.f_locals.get(name)
        for frame in frames
        for name, offsets in names_in(frame.f_code).looped
        if frame.f_lasti in offsets
    ]
    return [item for item in items if type(item) is not int] or items


def encloses(outer: CodeType, inner: CodeType) -> bool:
    """Return True if `inner` is defined inside the function `outer`."""
    return outer.co_filename == inner.co_filename and inner.co_qualname.startswith(f"{outer.co_qualname}.")
