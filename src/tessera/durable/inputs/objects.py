"""Inspect the application's objects without running their code: what they hold, and how long they live.

A replay rebuilds the data of one run of a task function, so that data must be the same each time. Long-lived
state, such as a cache or a call counter, changes between runs, and a replay must neither compare nor
overwrite it. `Lifetimes` tells the two apart.
"""

from __future__ import annotations

import dataclasses
import gc
import sys
import sysconfig
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from itertools import islice
from types import (
    CellType,
    CodeType,
    FunctionType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any, Final

import msgspec

from tessera.core.documents.plain_json import fields_of
from tessera.durable.validation.hints import cells_of, closure_of, underlying

SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
GENERATED: Final = object()  # the default of a field whose factory may return a new value each time
is_dataclass: Final = lru_cache(maxsize=1024)(dataclasses.is_dataclass)  # slow for a Pydantic class
QUICK_SEARCH_OBJECTS_MAX: Final = 200
FULL_SEARCH_OBJECTS_MAX: Final = 200_000
_WRAPPERS: Final = (CellType, MethodType, partial, type(lru_cache(len)))
# The global variables that a step has changed in this process, by id.
changing_globals: dict[int, object] = {}


@lru_cache(maxsize=1024)
def is_own_module(name: str | None, package: str) -> bool:
    """Return True if a module belongs to the application, whose tasks are in `package`, not to a library."""
    top = str(name).partition(".")[0]
    if top == "tessera" or top in sys.builtin_module_names:
        return False
    path = getattr(sys.modules.get(str(name)), "__file__", None) or ""
    return top == package or not ("-packages" in path or path.startswith(sysconfig.get_path("stdlib")))


@lru_cache(maxsize=1024)
def is_own_class(kind: Any, package: str) -> bool:
    """Return True if the application defines all attributes of a class's instances."""
    modules = {base.__module__ for base in kind.__mro__[:-1]} - {"abc", "typing"}
    return kind is SimpleNamespace or (bool(modules) and all(is_own_module(m, package) for m in modules))


def attributes_of(value: Any) -> dict[str, Any]:
    """Return the attributes in an object's `__dict__` and slots."""
    attributes: dict[str, Any] = {}
    for name in _slots(value.__class__):
        with suppress(AttributeError, ValueError):  # not assigned yet
            attributes[name] = object.__getattribute__(value, name)
    with suppress(AttributeError, TypeError):
        attributes |= object.__getattribute__(value, "__dict__")
    return attributes


def members_of(value: Any) -> Any:
    """Return a shallow copy of what a container or object holds, as a list, set or dict."""
    if isinstance(value, list | tuple | deque | bytearray):
        return list(value)
    if isinstance(value, set | frozenset):
        return set(value)
    if isinstance(value, dict):
        return dict(value)
    fields = fields_of(value)
    if fields is None:
        return attributes_of(value)
    others = (
        attributes_of(value)
        if is_dataclass(value.__class__)
        else getattr(value, "__pydantic_private__", None)
    )
    return fields | (others or {})


def is_array(value: object) -> bool:
    """Return True for a NumPy array, or a data frame or series of pandas or Polars."""
    return type(value).__name__ in ("ndarray", "DataFrame", "Series") and hasattr(value, "__array__")


@lru_cache(maxsize=1024)
def defaults_of(kind: Any) -> dict[str, Any]:
    """Return the default of each field of a dataclass, struct or model, or a marker if it has none."""
    fields: dict[str, Any] = getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})
    pairs = [(field.name, field.default) for field in getattr(kind, "__attrs_attrs__", ())]
    if issubclass(kind, msgspec.Struct):  # `structs.fields` would evaluate the annotations
        pairs += zip(reversed(kind.__struct_fields__), reversed(kind.__struct_defaults__), strict=False)
    if pairs:
        return {name: _default(value, getattr(value, "factory", None)) for name, value in pairs}
    if not fields and dataclasses.is_dataclass(kind):
        fields = {field.name: field for field in dataclasses.fields(kind)}
    return {name: _default(field.default, field.default_factory) for name, field in fields.items()}


def _default(value: object, factory: Any) -> object:
    if factory in (list, dict, set, tuple):
        return factory()
    return GENERATED if callable(factory) else value


@lru_cache(maxsize=1024)
def _slots(kind: Any) -> list[str]:
    members = [item for base in kind.__mro__ if "__slots__" in vars(base) for item in vars(base).items()]
    names = [name for name, member in members if isinstance(member, MemberDescriptorType)]
    return ["cell_contents"] if kind is CellType else names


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
        """Return by id what can be reached from `queue`, breadth first, up to about `limit` objects."""
        reached: dict[int, object] = {}
        for value in queue:
            if type(value) not in SCALARS and id(value) not in reached:
                reached[id(value)] = value
                if len(queue) < limit:
                    with suppress(Exception):  # a proxy, or a container that another thread is changing
                        queue += islice(self._referents(value), limit // 4)
        return reached

    def _referents(self, value: Any) -> Iterable[object]:
        """Return what the application's code can reach through a function, container or object."""
        kind: Any = type(value)
        if kind is FunctionType and is_own_module(value.__module__, self.package):
            used = globals_of(value.__code__)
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
def globals_of(code: CodeType) -> tuple[str, ...]:
    """Return the globals and attributes that a function and its nested functions use, in order of use."""
    nested = (
        name for constant in code.co_consts if isinstance(constant, CodeType) for name in globals_of(constant)
    )
    return tuple(dict.fromkeys((*code.co_names, *nested)))
