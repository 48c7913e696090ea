"""Evaluate type annotations, including those that are strings or use names from inside a function."""

from __future__ import annotations

import collections.abc
import gc
import inspect
import sys
import typing
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from types import CellType, FunctionType, SimpleNamespace
from typing import Any, Final, get_args, get_origin

MAIN_MODULES: Final = ("__main__", "__mp_main__")
_LOCAL: Final = "<locals>."


class Keyed:
    """A type hint for a dict whose keys each have their own value type, like a `TypedDict`.

    The `hints` attribute maps keys to types. Any other key holds plain JSON.
    """

    def __init__(self, hints: dict[str, Any]) -> None:
        self.hints = hints


def union_of(hints: Iterable[Any]) -> Any:
    """Return the union of some types."""
    return getattr(typing, "Union")[tuple(hints)]  # noqa: B009 - a type checker would evaluate the subscript


def evaluate(annotation: Any, owner: Any, namespace: Mapping[str, Any]) -> Any:
    """Evaluate an annotation that may be or contain a string.

    Args:
        annotation: The annotation.
        owner: The class or function on which it was written.
        namespace: Local names that were visible there.

    Raises:
        NameError: The annotation uses an unknown name.
    """
    module = sys.modules.get(owner.__module__)
    global_names = getattr(owner, "__globals__", None) or (vars(module) if module else {})
    names = {parameter.__name__: parameter for parameter in getattr(owner, "__type_params__", ())}
    scope, local, _ = owner.__qualname__.rpartition(_LOCAL)
    if local:
        names = {**namespace, **names}
    if isinstance(owner, type):
        names |= {name: value for name, value in vars(owner).items() if isinstance(value, type)}
        names[owner.__name__] = owner
    holder = SimpleNamespace(__annotations__={"hint": annotation})
    while True:
        try:
            return typing.get_type_hints(holder, global_names, names, include_extras=True)["hint"]
        except NameError as error:
            name = error.name or ""
            resolved = search_classes(owner.__module__, scope + local + name) if local else None
            if name in names:
                raise
            resolved = resolved or namespace.get(name)
            if resolved is None:
                raise
            names[name] = resolved


def cells_of(function: FunctionType) -> dict[str, CellType]:
    """Return a function's closure by variable name."""
    return dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))


def closure_of(function: FunctionType) -> dict[str, Any]:
    """Return the variables that a function uses from the functions around it, if they are assigned."""
    return {name: value for name, cell in cells_of(function).items() for value in gc.get_referents(cell)}


def underlying(function: Callable[..., Any]) -> Any:
    """Return the function or class behind partials, bound methods, decorators and callable objects."""
    if type(function) is FunctionType and not vars(function):
        return function
    inner: Any = inspect.unwrap(function)
    if isinstance(inner, partial):
        return underlying(inner.func)
    if inspect.ismethod(inner):
        return underlying(inner.__func__)
    if not inspect.isroutine(inner) and not isinstance(inner, type) and callable(inner):
        return inspect.unwrap(type(inner).__call__)
    return inner


def awaited(hint: Any) -> Any:
    """Return the type that results from awaiting a value of this type, or the type itself."""
    if (get_origin(hint) or hint) in (collections.abc.Awaitable, collections.abc.Coroutine):
        return (get_args(hint) or (Any,))[-1]
    return hint


def module_name(name: str) -> str:
    """Return a module's importable name. For `__main__`, this is the script's module or file name."""
    module = sys.modules.get(name)
    if name not in MAIN_MODULES or module is None:
        return name
    if module.__spec__ is not None:
        return module.__spec__.name
    return Path(getattr(module, "__file__", None) or name).stem


def search_classes(module: str, qualified_name: str) -> type | None:
    """Find a class by module and qualified name among all loaded classes, or return None.

    This also finds classes defined inside functions. If several match, the latest definition wins.
    """
    latest = None
    pending = [object]
    visited = set()
    while pending:
        for kind in type.__subclasses__(pending.pop()):
            if id(kind) not in visited:
                visited.add(id(kind))
                pending.append(kind)
                if kind.__qualname__ == qualified_name and kind.__module__ == module:
                    latest = kind
    return latest
