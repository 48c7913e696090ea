"""Name a class in stored data, and find it again in another process or after a deployment.

A replay skips a step, and with it the imports inside the step. So stored data can cause an import, but only
of a module on the worker's path whose compiled code names the class. Scripts, `__main__` modules and
the standard library are never imported.
"""

from __future__ import annotations

import importlib.util
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib.machinery import PathFinder
from types import CodeType, UnionType
from typing import Any, Final, Literal, TypeVar, Union, get_args, get_origin

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.stored.moved_classes import current_module
from tessera.durable.validation.hints import MAIN_MODULES, class_name, find_class, union_of

_SCRIPT: Final = "script "


def name_of(hint: Any) -> Any:
    """Return a class's name, or `(origin, *arguments)` for a generic type. None stands for `Any`."""
    generic = getattr(hint, "__pydantic_generic_metadata__", None) or {}
    origin = generic.get("origin") or get_origin(hint)
    arguments = generic.get("args") or get_args(hint)
    if isinstance(hint, TypeVar):
        return "variable", hint.__module__, hint.__name__
    if origin is Literal and all(type(each) in (str, int, bool) for each in arguments):
        return "literal", *arguments
    if origin in (Union, UnionType):
        return "union", *map(name_of, arguments)
    if isinstance(origin, type) and origin.__module__ != "typing":
        return name_of(origin), *map(name_of, arguments)
    if isinstance(hint, type):
        return (_SCRIPT if hint.__module__ in MAIN_MODULES else "") + class_name(hint)
    return ("...",) if hint is ... else None


def find(name: Any, hint: Any = Any) -> Any:
    """Return the class that `name_of` named. `hint` is an annotation that may mention it under a new name.

    Raises:
        InvalidValue: The class does not exist.
    """
    match name:
        case None:
            return Any
        case ["..."]:
            return ...
        case ["variable", module, variable]:
            found = getattr(sys.modules.get(module), variable, None)
            return found if isinstance(found, TypeVar) else Any
        case ["literal", *constants]:
            return Literal.__getitem__(tuple(constants))
        case ["union", *members]:
            return union_of(find(member, hint) for member in members)
        case [origin, *arguments]:
            kind = find(origin, hint)
            with suppress(InvalidValue, TypeError):  # type arguments do not affect equality
                return kind[tuple(find(argument, hint) for argument in arguments)]
            return kind
    path = name.removeprefix(_SCRIPT)
    module, _, qualified = path.partition(":")
    namesakes = [kind for kind in mentioned(hint) if kind.__name__ == qualified.rpartition(".")[2]]
    if exact := [kind for kind in namesakes if class_name(kind) == path]:
        return exact[0]
    if path == name and (owner := current_module(module, qualified)):
        import_owner(owner, qualified)
    with suppress(InvalidValue):
        return find_class(path)
    if len(set(namesakes)) == 1:
        return namesakes[0]
    raise InvalidValue(
        f"the class {qualified} was not found in {module}. Make it available there under that name, or name "
        "its replacement in the function's return annotation"
    )


def mentioned(hint: Any) -> Iterator[type]:
    """Yield the classes that appear in an annotation."""
    generic = getattr(hint, "__pydantic_generic_metadata__", None) or {}
    origin = generic.get("origin") or get_origin(hint) or hint
    if isinstance(origin, type):
        yield origin
    parts = generic.get("args") or get_args(hint)
    for part in map(type, parts) if origin is Literal else parts:
        yield from mentioned(part)


def import_owner(module: str, qualified_name: str) -> None:
    """Import `module` if its compiled code names the class. Otherwise, run none of its code."""
    package, *parts = module.split(".")
    if package in sys.stdlib_module_names or not {package, *parts}.isdisjoint(MAIN_MODULES):
        return
    with suppress(ImportError, AttributeError, SyntaxError, ValueError):
        if module not in sys.modules:
            spec: Any = importlib.util.find_spec(package)
            for part in parts:
                spec = PathFinder.find_spec(part, list(spec.submodule_search_locations or ()))
            if not _contains(spec.loader.get_code(spec.name), qualified_name.partition(".")[0]):
                return
        importlib.import_module(module)  # also waits for another thread that is importing it


def _contains(constant: object, name: str) -> bool:
    if isinstance(constant, CodeType):
        constant = constant.co_name, *constant.co_consts
    if isinstance(constant, tuple | frozenset):
        return any(_contains(each, name) for each in constant)
    return constant == name
