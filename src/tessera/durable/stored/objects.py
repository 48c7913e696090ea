"""Take apart and rebuild models, dataclasses, structs and named tuples, without running validators.

A *model* is an instance of Pydantic's `BaseModel`. Pydantic's own constructors would run the class's hooks
again, so this module reads and writes the four attributes in which a model keeps its state:

    __dict__                  the declared fields
    __pydantic_fields_set__   the names of the fields that were given explicitly
    __pydantic_extra__        the undeclared fields, or None if the class does not keep them
    __pydantic_private__      the private attributes, or None if the class has none
"""

from __future__ import annotations

import dataclasses
import inspect
import re
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache, partial
from typing import Any, Final, NamedTuple

import msgspec

from tessera.core.annotations import annotations_of
from tessera.core.documents.plain_json import fields_of
from tessera.durable.validation.hints import evaluate

_VOLATILE: Final = re.compile(r"0x\w+|[\w<>]+\.")  # addresses and module names
_EXACT_INTEGER_LIMIT: Final = 2**53  # JSON numbers are exact below this


class Field(NamedTuple):
    """A declared field.

    Attributes:
        key: Its name in JSON, or None if it is excluded from serialization.
        hint: Its type.
        default: Creates its default, if it has one.
        aliases: Other names under which it is read.
    """

    key: str | None
    hint: Any
    default: Callable[[], Any] | None
    aliases: tuple[Any, ...] = ()


def is_model(kind: type) -> bool:
    """Return True for a subclass of Pydantic's `BaseModel`."""
    return hasattr(kind, "__pydantic_root_model__")


@lru_cache(maxsize=1024)
def declared(kind: Any) -> dict[str, Field] | None:
    """Return a class's fields by name, or None if it is not a kind of class that declares fields."""
    if is_model(kind):
        return _pydantic_fields(kind.model_fields)
    if _has_pydantic_fields(kind):
        return _pydantic_fields(kind.__pydantic_fields__)
    if dataclasses.is_dataclass(kind):
        return {
            field.name: _field(kind, field.name, field.name, field.default, field.default_factory)
            for field in dataclasses.fields(kind)
        }
    if issubclass(kind, msgspec.Struct):
        return _struct_fields(kind)
    if issubclass(kind, tuple) and (defaults := getattr(kind, "_field_defaults", None)) is not None:
        return {
            name: _field(kind, name, name, defaults.get(name, msgspec.NODEFAULT)) for name in kind._fields
        }
    return None


def _has_pydantic_fields(kind: Any) -> bool:
    """Return True for a class that Pydantic validates, such as one of its dataclasses."""
    return hasattr(kind, "__pydantic_fields__")


def _pydantic_fields(infos: dict[str, Any]) -> dict[str, Field]:
    """Convert Pydantic's `FieldInfo` objects."""
    fields = {}
    for name, info in infos.items():
        if info.init_var:  # only an argument of the constructor
            continue
        key = info.serialization_alias or name
        default = None if info.is_required() else partial(info.get_default, call_default_factory=True)
        aliases = _alias_keys(info.validation_alias)
        fields[name] = Field(None if info.exclude else key, info.annotation, default, aliases)
    return fields


def _alias_keys(alias: Any) -> tuple[Any, ...]:
    """Return the top-level JSON keys that a Pydantic validation alias reads."""
    choices = getattr(alias, "choices", [alias])  # an `AliasChoices` has several
    paths = [getattr(choice, "path", [choice]) for choice in choices]  # an `AliasPath` leads into nested data
    return tuple(path[0] for path in paths)


def _struct_fields(kind: Any) -> dict[str, Field]:
    """Return the fields of a msgspec struct, which lists the defaults of only its last fields."""
    names = kind.__struct_fields__
    keys = kind.__struct_encode_fields__
    required_count = len(names) - len(kind.__struct_defaults__)
    defaults = (msgspec.NODEFAULT,) * required_count + kind.__struct_defaults__
    return {
        name: _field(kind, name, key, default, getattr(default, "factory", None))
        for name, key, default in zip(names, keys, defaults, strict=True)
    }


def _field(kind: Any, name: str, key: str, default: Any, factory: Any = None) -> Field:
    hint = Any
    with suppress(Exception):  # evaluating an annotation can raise anything
        owner = next(base for base in kind.__mro__ if name in annotations_of(base))
        hint = evaluate(annotations_of(owner)[name], owner, {})
    if not callable(factory):
        is_required = default is dataclasses.MISSING or default is msgspec.NODEFAULT
        factory = None if is_required else lambda: default
    return Field(key, hint, factory, (key,))


@lru_cache(maxsize=1024)
def stamps(kind: Any) -> tuple[tuple[str, int], ...]:
    """Return a checksum of each field's type, so that a replay notices how the class has changed.

    The entry with an empty name covers the attributes that the class computes for itself.
    """
    checksums = {name: _checksum(field.hint) for name, field in (declared(kind) or {}).items()}
    checksums[""] = _checksum(_computed_names(kind))
    return tuple(checksums.items())


def _computed_names(kind: Any) -> list[str]:
    """Return the names of a class's private attributes, and all names that its post-init hook uses."""
    private_names = getattr(kind, "__private_attributes__", ())
    hook: Any = getattr(kind, "__post_init__", None) or getattr(kind, "model_post_init", None)
    hook_code = getattr(inspect.unwrap(hook), "__code__", None)
    hook_names = getattr(hook_code, "co_names", ())
    return sorted([*private_names, *hook_names])


def _checksum(value: Any) -> int:
    stable_text = _VOLATILE.sub("", repr(value))
    return zlib.crc32(stable_text.encode())


def state_of(value: Any) -> dict[str, Any]:
    """Return an object's fields and other attributes, apart from a model's extra fields."""
    kind: Any = type(value)
    if is_model(kind):
        return vars(value) | (value.__pydantic_private__ or {})
    state = {name: getattr(value, name) for name in declared(kind) or () if hasattr(value, name)}
    others = getattr(value, "__dict__", {})
    return state | {name: others[name] for name in others if name not in state and name != "__orig_class__"}


def flat_fields(value: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass that holds only integers, ASCII text and the like, or else None."""
    kind: Any = type(value)
    names = _plain_dataclass_fields(kind)
    state = None if names is None else getattr(value, "__dict__", None)
    if state is None or list(state) != names:
        return None
    for item in state.values():
        kind = type(item)
        if kind is str:
            is_plain = item.isascii()
        elif kind is int:
            is_plain = abs(item) < _EXACT_INTEGER_LIMIT
        else:
            is_plain = kind is bool or item is None
        if not is_plain:
            return None
    return state


@lru_cache(maxsize=1024)
def _plain_dataclass_fields(kind: Any) -> list[str] | None:
    is_dataclass = dataclasses.is_dataclass(kind) and not _has_pydantic_fields(kind)
    return list(declared(kind) or ()) if is_dataclass and kind.__bases__ == (object,) else None


def within(value: Any) -> Iterator[Any]:
    """Yield the objects with declared fields in a value, in an order that is the same for equal values."""
    members = fields_of(value)
    if members is not None:
        yield value
        value = members
    if isinstance(value, dict):
        value = [value[key] for key in sorted(value, key=str)]
    for item in value if isinstance(value, list | tuple) else ():
        yield from within(item)


def build(kind: Any, state: dict[str, Any], extra: dict[str, Any], explicit: Iterable[str]) -> Any:
    """Create an object from its attributes and, for a model, its extra and explicitly set fields."""
    if is_model(kind):
        return _build_model(kind, state, extra, explicit)
    if issubclass(kind, msgspec.Struct):
        return _build_struct(kind, state)
    if issubclass(kind, tuple):
        value = tuple.__new__(kind, [state.pop(name) for name in declared(kind) or ()])
    else:
        builtin_base = next(base for base in kind.__mro__ if base.__module__ == "builtins")
        value = builtin_base.__new__(kind)
    for name, item in state.items():
        object.__setattr__(value, name, item)  # the class may be frozen
    return value


def _build_model(kind: Any, state: dict[str, Any], extra: dict[str, Any], explicit: Iterable[str]) -> Any:
    private_names = kind.__private_attributes__
    private = {name: state.pop(name) for name in private_names if name in state}
    model = object.__new__(kind)
    object.__setattr__(model, "__dict__", state)
    object.__setattr__(model, "__pydantic_fields_set__", set(explicit))

    # A `RootModel` inherits None for the other two attributes from its class.
    is_root_model = kind.__pydantic_root_model__
    if not is_root_model:
        keeps_extra = extra or allows_extra(kind)
        object.__setattr__(model, "__pydantic_extra__", extra if keeps_extra else None)
    if private_names:
        object.__setattr__(model, "__pydantic_private__", private)
    elif not is_root_model:
        object.__setattr__(model, "__pydantic_private__", None)
    return model


def _build_struct(kind: Any, state: dict[str, Any]) -> Any:
    """Create a struct. That always runs its `__post_init__`, so the fields are set again afterwards."""
    fields = {name: state.pop(name) for name in declared(kind) or ()}
    arguments = deepcopy(fields) if hasattr(kind, "__post_init__") else fields
    struct = kind(**arguments)
    for name, item in fields.items():
        msgspec.structs.force_setattr(struct, name, item)
    getattr(struct, "__dict__", {}).update(state)
    return struct


def allows_extra(kind: Any) -> bool:
    """Return True for a model that keeps unknown fields, as those of the LLM SDKs do."""
    return is_model(kind) and kind.model_config.get("extra") == "allow"
