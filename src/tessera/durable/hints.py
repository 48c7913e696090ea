"""Type hint helpers: evaluate annotations, and describe a value's type as JSON.

A step's result is stored as JSON, which loses its type. If the step's function has no return annotation, a
description of the type is stored too, so that a replay can restore the type.
"""

from __future__ import annotations

import collections.abc
import inspect
import sys
import typing
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FunctionType, GenericAlias, ModuleType, SimpleNamespace
from typing import Any, Final, get_args, get_origin
from weakref import WeakValueDictionary

import msgspec

from tessera.core.plain_json import InvalidValue

MAIN_MODULES: Final = ("__main__", "__mp_main__")
_LOCAL: Final = "<locals>."
_PLAIN: Final = (str, int, float, bool, type(None))
_TUPLE_ITEMS_MAX: Final = 16  # a longer tuple is described by the union of its items
_KEYS_MAX: Final = 64  # a dict with more keys is described by the union of its values
# Described classes that their module does not hold, such as those defined inside a function.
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


def closure_of(function: Any) -> dict[str, Any]:
    """Return the variables that a function uses from the functions around it."""
    names = {}
    cells = getattr(function, "__closure__", None) or ()
    for name, cell in zip(function.__code__.co_freevars if cells else (), cells, strict=True):
        with suppress(ValueError):  # the variable is not assigned yet
            names[name] = cell.cell_contents
    return names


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


def describe(value: object) -> Any:
    """Describe a value's type as JSON, so that the type can be restored later.

    Return None if the value is plain JSON.
    """
    try:
        return _describe(value)
    except RecursionError:
        raise InvalidValue("nested too deeply, or contains a circular reference") from None


def resolve(description: Any) -> Any:
    """Convert a JSON type description, as made by `describe`, back to a type. No module is imported.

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


def _describe(value: Any) -> Any:
    kind = type(value)
    if kind in _PLAIN:
        return None
    if kind is list:
        items = _either(map(_describe, value))
        return None if items is None else {"list": [items]}
    if kind is tuple and len(value) <= _TUPLE_ITEMS_MAX:
        return {"tuple": [_describe(item) for item in value]}
    if kind in (tuple, set, frozenset):
        return {"items" if kind is tuple else kind.__name__: [_either(map(_describe, value))]}
    if isinstance(value, dict):
        return _describe_dict(value)
    return _describe_class(kind)


def _describe_dict(value: dict[Any, Any]) -> Any:
    parts = {key: _describe(item) for key, item in value.items()}
    items = _either(parts.values())
    if any(type(key) is not str for key in value):
        return {"dict": [_either(_describe_class(type(key)) for key in value), items]}
    if items is None:
        return None
    typed = {key: part for key, part in parts.items() if part is not None}
    if isinstance(items, dict) and "union" in items and len(typed) <= _KEYS_MAX:
        return {"keys": typed}
    return {"dict": [None, items]}


def _describe_class(kind: type) -> Any:
    generic = getattr(kind, "__pydantic_generic_metadata__", None)
    if generic and generic["origin"] and all(_is_class(part) for part in generic["args"]):
        return {"generic": [_describe_class(part) for part in (generic["origin"], *generic["args"])]}
    return class_name(kind)


def class_name(kind: type) -> str:
    """Return a class's name as `module:name`, by which `find_class` finds it."""
    name = f"{module_name(kind.__module__)}:{kind.__qualname__}"
    _seen_classes[name] = kind
    return name


def _is_class(hint: object) -> bool:
    return isinstance(hint, type) and get_origin(hint) is None


def _either(descriptions: Iterable[Any]) -> Any:
    distinct = {msgspec.json.encode(description): description for description in descriptions}
    ordered = [distinct[text] for text in sorted(distinct)]
    return {"union": ordered} if len(ordered) > 1 else next(iter(ordered), None)


def module_name(name: str) -> str:
    """Return a module's importable name. For `__main__`, this is the script's module or file name."""
    module = sys.modules.get(name)
    if name not in MAIN_MODULES or module is None:
        return name
    if module.__spec__ is not None:
        return module.__spec__.name
    return Path(getattr(module, "__file__", None) or name).stem


def find_class(description: str) -> type:
    """Find a class by its `module:name` without importing anything, or raise `InvalidValue`."""
    if (seen := _seen_classes.get(description)) is not None:
        return seen
    module_name, _, qualified_name = description.partition(":")
    for module in _modules_called(module_name):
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
    found, pending, visited = None, [object], set()
    while pending:
        for kind in type.__subclasses__(pending.pop()):
            if id(kind) not in visited:
                visited.add(id(kind))
                pending.append(kind)
                if kind.__qualname__ == qualified_name and kind.__module__ == module:
                    found = kind
    return found
