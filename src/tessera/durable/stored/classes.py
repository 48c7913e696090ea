"""Name a class in stored data, and find it again in another process or after a deployment.

A replay skips a step, and with it the imports inside the step. So stored data can cause an import, but only
of a module on the worker's path whose compiled code names the class. Scripts, `__main__` modules and
the standard library are never imported.

Tessera's own modules move between releases, but a class keeps its name and stays in its *area*. The areas are
the public packages, the store's models, the store's errors, and the rest of Tessera. They keep classes of the
same name apart, such as `tessera.worker.Park` and `tessera.models.Park`.

Why: docs/decisions/replay.md#moved-classes
"""

from __future__ import annotations

import importlib.util
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from importlib import import_module
from importlib.machinery import PathFinder
from pathlib import Path
from types import CodeType, GenericAlias, ModuleType, UnionType
from typing import Any, Final, Literal, TypeVar, Union, get_args, get_origin
from weakref import WeakValueDictionary

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.validation.hints import MAIN_MODULES, Keyed, module_name, search_classes, union_of

_SCRIPT: Final = "script "
# Named classes that their module does not hold, such as those defined inside a function.
_seen_classes: WeakValueDictionary[str, type] = WeakValueDictionary()
_PUBLIC_PACKAGES: Final = ("client", "durable", "messages", "testing", "wake", "worker")


def name_of(hint: Any) -> Any:
    """Return a class's name, or `(origin, *arguments)` for a generic type. None stands for `Any`."""
    generic = getattr(hint, "__pydantic_generic_metadata__", None) or {}
    origin = generic.get("origin") or get_origin(hint)
    arguments = generic.get("args") or get_args(hint)
    if isinstance(hint, TypeVar):
        return "variable", hint.__module__, hint.__name__
    if origin is Literal and all(type(argument) in (str, int, bool) for argument in arguments):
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
            type_variable = getattr(sys.modules.get(module), variable, None)
            return type_variable if isinstance(type_variable, TypeVar) else Any
        case ["literal", *constants]:
            return Literal.__getitem__(tuple(constants))
        case ["union", *members]:
            return union_of(find(member, hint) for member in members)
        case [origin, *arguments]:
            kind = find(origin, hint)
            with suppress(InvalidValue, TypeError):  # type arguments do not affect equality
                return kind[tuple(find(argument, hint) for argument in arguments)]
            return kind
    return _find_class(name, hint)


def _find_class(name: str, hint: Any) -> Any:
    """Return the class `module:name`, or else the only class of that name in the annotation `hint`."""
    path = name.removeprefix(_SCRIPT)
    module, _, qualified = path.partition(":")
    namesakes = [kind for kind in mentioned(hint) if kind.__name__ == qualified.rpartition(".")[2]]
    if exact := [kind for kind in namesakes if class_name(kind) == path]:
        return exact[0]
    if path == name and (owner := current_module(module, qualified)):
        import_owner(owner, qualified)
    with suppress(InvalidValue):
        return _find_loaded(path)
    if len(set(namesakes)) == 1:
        return namesakes[0]
    raise InvalidValue(
        f"the class {qualified} was not found in {module}. Make it available there under that name, or name "
        "its replacement in the function's return annotation"
    )


def legacy_type(description: Any) -> Any:
    """Convert a type description in a journal of the first format to a type. No module is imported.

    Raises:
        InvalidValue: A class does not exist in the modules that are already imported.
    """
    if description is None:
        return Any
    if isinstance(description, str):
        return _find_loaded(description)
    ((form, parts),) = description.items()
    if form == "keys":
        return Keyed({key: legacy_type(part) for key, part in parts.items()})
    hints = tuple(map(legacy_type, parts))
    if form == "union":
        return union_of(hints)
    if form == "generic":
        return hints[0][hints[1:]]
    if form == "items":
        return GenericAlias(tuple, (*hints, ...))
    containers = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset, "dict": dict}
    return GenericAlias(containers[form], hints)


def class_name(kind: type) -> str:
    """Return a class's name as `module:name`, by which `find` finds it."""
    name = f"{module_name(kind.__module__)}:{kind.__qualname__}"
    _seen_classes[name] = kind
    return name


def _find_loaded(description: str) -> type:
    """Find a class by its `module:name` without importing the application's code, or raise `InvalidValue`."""
    seen = _seen_classes.get(description)
    if seen is not None:
        return seen
    stored_module, _, qualified_name = description.partition(":")
    owner = current_module(stored_module, qualified_name)
    for module in _modules_called(owner) if owner else ():
        kind: Any = module
        for name in qualified_name.split("."):
            kind = getattr(kind, name, None)
        if not isinstance(kind, type):
            kind = search_classes(module.__name__, qualified_name)
        if kind is not None:
            _seen_classes[description] = kind
            return kind
    raise InvalidValue(
        f"the class {qualified_name} was not found in {stored_module}. Import that module before the task "
        "runs"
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
        return any(_contains(item, name) for item in constant)
    return constant == name


@lru_cache(maxsize=1024)
def current_module(stored_module: str, qualified_name: str) -> str | None:
    """Return the module of a stored class, or None if it no longer exists or its name is ambiguous.

    The module of a class outside Tessera is returned unchanged.
    """
    if not stored_module.startswith("tessera."):
        return stored_module
    name = qualified_name.partition(".")[0]
    area = area_of(stored_module)
    if area is not None and name in import_module(area).__all__:
        return getattr(import_module(area), name).__module__

    # An internal class. The stored module may have a class of that name that it has only imported.
    loaded = getattr(sys.modules.get(stored_module), name, None)
    if getattr(loaded, "__module__", None) == stored_module:
        return stored_module
    modules = [module for module in _modules_defining(name) if area_of(module) == area]
    if stored_module in modules:
        return stored_module
    return modules[0] if len(modules) == 1 else None


def area_of(module: str) -> str | None:
    """Return the public module that exports the classes of a module of any release, or None."""
    parts = module.split(".")
    if len(parts) > 1 and parts[1] in _PUBLIC_PACKAGES:
        return f"tessera.{parts[1]}"
    if parts[-1] == "models":
        return "tessera.models"
    return "tessera.errors" if module == "tessera.core.errors" else None


def _modules_defining(name: str) -> list[str]:
    """Return Tessera's modules that define a class, whether or not they have been imported.

    A replay skips the imports inside a step, so the loaded classes may lack the right one, or have another.
    """
    package = Path(__file__).parents[2]
    definition = re.compile(rf"\nclass {re.escape(name)}\b".encode())
    paths = [path for path in package.rglob("*.py") if definition.search(path.read_bytes())]
    names = [".".join(path.relative_to(package).with_suffix("").parts) for path in paths]
    return [f"tessera.{each}".removesuffix(".__init__") for each in names]
