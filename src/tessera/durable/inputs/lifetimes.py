"""Tell the data of one run of a task function from state that outlives the run.

A replay rebuilds the run's own data, so that data must be the same each time. Long-lived state, such as a
cache or a call counter, changes between runs, and a replay must neither compare nor overwrite it.
"""

from __future__ import annotations

import gc
import sys
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from itertools import islice
from types import CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final

from tessera.durable.inputs.objects import SCALARS, attributes_of, is_own_module
from tessera.durable.validation.hints import cells_of, closure_of, underlying

QUICK_SEARCH_OBJECTS_MAX: Final = 200
FULL_SEARCH_OBJECTS_MAX: Final = 200_000
_WRAPPERS: Final = (CellType, MethodType, partial, type(lru_cache(len)))
# The global variables that a step has changed in this process, by id.
changing_globals: dict[int, object] = {}


class Lifetimes:
    """Knows the objects that a task function could reach before its run began.

    Attributes:
        package: The top-level package of the task function.
        code: The task function's code, if it has any.
        older: Long-lived objects by id.
        names: The global or captured variables of the task function that hold one of those, by its id.
        variables: The same for all the functions and modules that have been searched.
        oversized: Objects by id that have proved too large to read for every step.
    """

    def __init__(self, task_function: Any) -> None:
        inner = underlying(task_function)
        self.package = str(getattr(inner, "__module__", "")).partition(".")[0]
        self.code: CodeType | None = getattr(inner, "__code__", None)
        self.names: dict[int, str] = {}
        self.variables: dict[int, str] = {}
        self.oversized: dict[int, object] = {}
        self._roots = [task_function, inner]
        self.older = self._search(QUICK_SEARCH_OBJECTS_MAX, list(self._roots))

    @cached_property
    def all_older(self) -> dict[int, object]:
        """Long-lived objects by id, from a search of all the application's modules. It is slow."""
        modules = [each for name, each in list(sys.modules.items()) if is_own_module(name, self.package)]
        named = [pair for module in modules for pair in attributes_of(module).items()]
        self.variables = {id(item): name for name, item in named} | self.variables
        return self._search(FULL_SEARCH_OBJECTS_MAX, [*self._roots, *(item for _, item in named)])

    def _search(self, limit: int, queue: list[Any]) -> dict[int, object]:
        found: dict[int, object] = {}
        for value in queue:
            if type(value) not in SCALARS and id(value) not in found:
                found[id(value)] = value
                if len(queue) < limit:
                    with suppress(Exception):  # a proxy, or a container that another thread is changing
                        queue += islice(self._referents(value), limit // 4)
        return found

    def _referents(self, value: Any) -> Iterable[object]:
        kind: Any = type(value)
        if kind is FunctionType and is_own_module(value.__module__, self.package):
            used = _globals_of(value.__code__)
            cells = cells_of(value)
            scope = value.__globals__
            named = [(name, scope[name]) for name in used if name in scope]
            named += closure_of(value).items()
            for holder in [vars(item) for _, item in named if isinstance(item, ModuleType | type)]:
                named += [(name, holder[name]) for name in used if name in holder]
            self.variables |= (variables := {id(item): name for name, item in named})
            if value in self._roots:
                self.names |= variables
            return [*(item for _, item in named), *cells.values(), value.__defaults__]
        if issubclass(kind, dict | list | tuple | set | deque):
            return value.values() if isinstance(value, dict) else value
        if kind in _WRAPPERS:
            return gc.get_referents(value)
        is_internal = kind.__module__.partition(".")[0] in ("tessera", "asyncio", "builtins", "logging")
        if is_internal or issubclass(kind, type):
            return ()
        return [item for item in attributes_of(value).values() if type(item) not in SCALARS]


@lru_cache(maxsize=1024)
def _globals_of(code: CodeType) -> tuple[str, ...]:
    """Return the globals and attributes that a function and its nested functions use, in order of use."""
    nested = (name for each in code.co_consts if isinstance(each, CodeType) for name in _globals_of(each))
    return tuple(dict.fromkeys((*code.co_names, *nested)))
