"""Type hint helpers: evaluate annotations, and find the types that stored data names."""

from __future__ import annotations

import collections.abc
import gc
import inspect
import sys
import typing
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from types import CellType, FunctionType, GenericAlias, ModuleType, SimpleNamespace
from typing import Any, Final, get_args, get_origin
from weakref import WeakValueDictionary

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.stored.moved_classes import current_module

MAIN_MODULES: Final = ("__main__", "__mp_main__")
_LOCAL: Final = "<locals>."
# Named classes that their module does not hold, such as those defined inside a function.
_seen_classes: WeakValueDictionary[str, type] = WeakValueDictionary()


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
            found = _search(owner.__module__, scope + local + name) if local else None
            if name in names or (found := found or namespace.get(name)) is None:
                raise
            names[name] = found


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


def resolve(description: Any) -> Any:
    """Convert a type description in a journal of the first format to a type. No module is imported.

    Raises:
        InvalidValue: A class does not exist in the modules that are already imported.
    """
    if description is None:
        return Any
    if isinstance(description, str):
        return find_class(description)
    ((form, parts),) = description.items()
    if form == "keys":
        return Keyed({key: resolve(part) for key, part in parts.items()})
    hints = tuple(map(resolve, parts))
    if form == "union":
        return union_of(hints)
    if form == "generic":
        return hints[0][hints[1:]]
    if form == "items":
        return GenericAlias(tuple, (*hints, ...))
    containers = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset, "dict": dict}
    return GenericAlias(containers[form], hints)


def class_name(kind: type) -> str:
    """Return a class's name as `module:name`, by which `find_class` finds it."""
    name = f"{module_name(kind.__module__)}:{kind.__qualname__}"
    _seen_classes[name] = kind
    return name


def module_name(name: str) -> str:
    """Return a module's importable name. For `__main__`, this is the script's module or file name."""
    module = sys.modules.get(name)
    if name not in MAIN_MODULES or module is None:
        return name
    if module.__spec__ is not None:
        return module.__spec__.name
    return Path(getattr(module, "__file__", None) or name).stem


def find_class(description: str) -> type:
    """Find a class by its `module:name` without importing the application's code, or raise `InvalidValue`."""
    seen = _seen_classes.get(description)
    if seen is not None:
        return seen
    module_name, _, qualified_name = description.partition(":")
    owner = current_module(module_name, qualified_name)
    for module in _modules_called(owner) if owner else ():
        found: Any = module
        for name in qualified_name.split("."):
            found = getattr(found, name, None)
        if not isinstance(found, type):
            found = _search(module.__name__, qualified_name)
        if found is not None:
            _seen_classes[description] = found
            return found
    raise InvalidValue(
        f"the class {qualified_name} was not found in {module_name}. Import that module before the task runs"
    )


def _modules_called(name: str) -> Iterable[ModuleType]:
    """Yield the imported modules that match the module name `name`, with or without a package prefix.

    The same file can be `myapp.jobs` when imported and just `jobs` when run as a script.
    """
    if name in sys.modules:
        yield sys.modules[name]
    for other, module in list(sys.modules.items()):
        is_script = other in MAIN_MODULES and module_name(other) in (name, name.rpartition(".")[2])
        if is_script or other.endswith(f".{name}"):
            yield module


def _search(module: str, qualified_name: str) -> type | None:
    """Find a class by module and qualified name among all loaded classes, or return None.

    This also finds classes defined inside functions. If several match, the latest definition wins.
    """
    found = None
    pending = [object]
    visited = set()
    while pending:
        for kind in type.__subclasses__(pending.pop()):
            if id(kind) not in visited:
                visited.add(id(kind))
                pending.append(kind)
                if kind.__qualname__ == qualified_name and kind.__module__ == module:
                    found = kind
    return found
