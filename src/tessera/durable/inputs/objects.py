"""Look inside functions and objects without running their code."""

from __future__ import annotations

import dataclasses
import sys
import sysconfig
from collections import deque
from contextlib import suppress
from functools import lru_cache
from types import CellType, MemberDescriptorType, SimpleNamespace
from typing import Any, Final

import msgspec

from tessera.core.documents.plain_json import fields_of

SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
GENERATED: Final = object()  # the default of a field whose factory may return a new value each time
is_dataclass: Final = lru_cache(maxsize=1024)(dataclasses.is_dataclass)  # slow for a Pydantic class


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
    found: dict[str, Any] = {}
    for name in _slots(value.__class__):
        with suppress(AttributeError, ValueError):  # not assigned yet
            found[name] = object.__getattribute__(value, name)
    with suppress(AttributeError, TypeError):
        found |= object.__getattribute__(value, "__dict__")
    return found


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
