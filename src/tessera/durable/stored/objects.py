"""Take apart and rebuild models, dataclasses, structs and named tuples, without running validators."""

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

from tessera.core.documents.plain_json import fields_of
from tessera.durable.validation.hints import evaluate

_VOLATILE: Final = re.compile(r"0x\w+|[\w<>]+\.")  # addresses and module names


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
    if is_model(kind) or hasattr(kind, "__pydantic_fields__"):
        fields = kind.model_fields if is_model(kind) else kind.__pydantic_fields__
        return {name: _model_field(name, field) for name, field in fields.items() if not field.init_var}
    if dataclasses.is_dataclass(kind):
        return {
            each.name: _field(kind, each.name, each.name, each.default, each.default_factory)
            for each in dataclasses.fields(kind)
        }
    if issubclass(kind, msgspec.Struct):
        names = kind.__struct_fields__
        keys = kind.__struct_encode_fields__
        defaults = (*[msgspec.NODEFAULT] * len(names), *kind.__struct_defaults__)[-len(names) :]
        return {
            name: _field(kind, name, key, default, getattr(default, "factory", None))
            for name, key, default in zip(names, keys, defaults, strict=True)
        }
    if issubclass(kind, tuple) and (given := getattr(kind, "_field_defaults", None)) is not None:
        return {name: _field(kind, name, name, given.get(name, msgspec.NODEFAULT)) for name in kind._fields}
    return None


def _model_field(name: str, field: Any) -> Field:
    default = None if field.is_required() else partial(field.get_default, call_default_factory=True)
    choices = getattr(field.validation_alias, "choices", [field.validation_alias])
    aliases = tuple(getattr(choice, "path", [choice])[0] for choice in choices)
    return Field(
        None if field.exclude else field.serialization_alias or name, field.annotation, default, aliases
    )


def _field(kind: Any, name: str, key: str, default: Any, factory: Any = None) -> Field:
    hint = Any
    with suppress(Exception):  # evaluating an annotation can raise anything
        owner = next(base for base in kind.__mro__ if name in inspect.get_annotations(base))
        hint = evaluate(inspect.get_annotations(owner)[name], owner, {})
    if not callable(factory):
        factory = None if default is dataclasses.MISSING or default is msgspec.NODEFAULT else lambda: default
    return Field(key, hint, factory, (key,))


@lru_cache(maxsize=1024)
def stamps(kind: Any) -> tuple[tuple[str, int], ...]:
    """Return a checksum of each field's type, so that a replay notices how the class has changed.

    The entry with an empty name covers the attributes that the class computes for itself.
    """
    hook: Any = getattr(kind, "__post_init__", None) or getattr(kind, "model_post_init", None)
    code = getattr(inspect.unwrap(hook), "__code__", None)
    parts = {name: field.hint for name, field in (declared(kind) or {}).items()}
    parts[""] = sorted([*getattr(kind, "__private_attributes__", ()), *getattr(code, "co_names", ())])
    return tuple((name, zlib.crc32(_VOLATILE.sub("", repr(part)).encode())) for name, part in parts.items())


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
        if not (
            item.isascii() if kind is str else abs(item) < 2**53 if kind in (int, bool) else item is None
        ):
            return None
    return state


@lru_cache(maxsize=1024)
def _plain_dataclass_fields(kind: Any) -> list[str] | None:
    is_dataclass = dataclasses.is_dataclass(kind) and not hasattr(kind, "__pydantic_fields__")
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
    fields = declared(kind) or {}
    value: Any
    if is_model(kind):
        private = {name: state.pop(name) for name in kind.__private_attributes__ if name in state}
        value = object.__new__(kind)
        state = {"__dict__": state, "__pydantic_fields_set__": set(explicit)}
        if not kind.__pydantic_root_model__:
            state["__pydantic_extra__"] = extra if extra or allows_extra(kind) else None
        if kind.__private_attributes__ or not kind.__pydantic_root_model__:
            state["__pydantic_private__"] = private if kind.__private_attributes__ else None
    elif issubclass(kind, tuple):
        value = tuple.__new__(kind, [state.pop(name) for name in fields])
    elif issubclass(kind, msgspec.Struct):
        # A struct cannot be created without its `__post_init__`, so the fields are set again afterwards.
        given = {name: state[name] for name in fields}
        value = kind(**(deepcopy(given) if hasattr(kind, "__post_init__") else given))
        for name in fields:
            msgspec.structs.force_setattr(value, name, state.pop(name))
        getattr(value, "__dict__", {}).update(state)
        return value
    else:
        value = next(base for base in kind.__mro__ if base.__module__ == "builtins").__new__(kind)
    for name, item in state.items():
        object.__setattr__(value, name, item)
    return value


def allows_extra(kind: Any) -> bool:
    """Return True for a model that keeps unknown fields, as those of the LLM SDKs do."""
    return is_model(kind) and kind.model_config.get("extra") == "allow"
