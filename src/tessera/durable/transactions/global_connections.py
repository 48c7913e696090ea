"""Find the module-level connections that a step's function can use without receiving them.

This is part of the check that a step leaves no database write uncommitted; see `tracker.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final

from tessera.durable.inputs.objects import globals_of, is_own_module
from tessera.durable.transactions.observers import is_known, parts_of

FUNCTIONS_MAX: Final = 32
Variable = tuple[Mapping[str, Any], str]  # a module's namespace, and a name in it


class GlobalConnections:
    """Remembers for one run which global variables each step's function names."""

    def __init__(self) -> None:
        self._variables: dict[CodeType, list[Variable]] = {}

    def candidates(self, function: object, package: str) -> Iterator[object]:
        """Yield the connections, sessions and cursors that those variables now hold."""
        own = _own_function(function, package)
        if own is None:
            return
        if own.__code__ not in self._variables:
            self._variables[own.__code__] = _variables_of(own, package)
        for namespace, name in self._variables[own.__code__]:
            yield from filter(is_known, parts_of(namespace.get(name), package))


def _variables_of(function: FunctionType, package: str) -> list[Variable]:
    """Return the variables that a function names, directly or through the application's other functions."""
    variables: list[Variable] = []
    functions = [function]
    for current in islice(functions, FUNCTIONS_MAX):  # the list grows
        names = globals_of(current.__code__)
        namespaces = [current.__globals__]
        for value in map(current.__globals__.get, names):
            if type(value) is ModuleType and is_own_module(value.__name__, package):
                namespaces.append(vars(value))
        for namespace in namespaces:
            for name in filter(namespace.__contains__, names):
                value = namespace[name]
                helper = _own_function(value, package)
                if helper and helper not in functions:
                    functions.append(helper)
                if type(value) not in (FunctionType, ModuleType):
                    variables.append((namespace, name))
    return variables


def _own_function(value: Any, package: str) -> FunctionType | None:
    """Return the application's function behind a method or a decorator, or None for any other value."""
    if type(value) is MethodType:
        value = value.__func__
    while type(value) is FunctionType and "__wrapped__" in vars(value):
        value = vars(value)["__wrapped__"]
    is_own = type(value) is FunctionType and is_own_module(value.__module__, package)
    return value if is_own else None
