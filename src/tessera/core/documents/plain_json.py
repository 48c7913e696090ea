"""Convert dataclasses, models, dates and other Python objects to plain JSON values.

Pydantic is slow to import. A value can only be a Pydantic object if the caller has imported
Pydantic, so this module looks it up in `sys.modules`.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import deque
from collections.abc import Iterable, Mapping
from enum import Enum
from functools import lru_cache
from math import isfinite
from pathlib import PurePath
from typing import Any, Final

import msgspec

_UNSET: Final = object()
_SECRET_MASK: Final = "*" * 10  # how Pydantic serializes a `SecretStr`


class InvalidValue(ValueError):
    """A value does not match its type, or cannot be stored as JSON.

    Attributes:
        reason: What is wrong with the value.
        path: The location of the invalid value, such as `.docs[2].text`. Empty at the top level.
    """

    def __init__(self, reason: str, path: str = "") -> None:
        super().__init__(reason, path)
        self.reason = reason
        self.path = path

    def __str__(self) -> str:
        return f"{self.path.lstrip('.') or 'value'}: {self.reason}"

    def inside(self, step: object) -> InvalidValue:
        """Add the enclosing field name or index to the front of this error's `path`.

        Args:
            step: The field name or index under which the value was found.

        Returns:
            This error.
        """
        self.path = (f".{step}" if isinstance(step, str) else f"[{step}]") + self.path
        self.args = (self.reason, self.path)
        return self


def plain_json(value: object, *, aliases: bool = True) -> Any:
    """Convert a value to None, bools, numbers, strings, lists and string-keyed dicts.

    Dataclasses, msgspec structs and Pydantic models become objects. Tuples and sets become arrays. Dates,
    UUIDs, decimals and paths become strings, bytes become base64, and enums become their values.

    Args:
        value: The value to convert.
        aliases: Whether Pydantic fields are written under their aliases.

    Raises:
        InvalidValue: The value contains an unsupported type, a masked secret (such as a Pydantic
            `SecretStr`), NaN, infinity or a circular reference.
    """
    try:
        return _plain(value, aliases)
    except RecursionError:
        raise InvalidValue("nested too deeply, or contains a circular reference") from None


def is_pydantic(kind: object) -> bool:
    """Return True if Pydantic has been imported and `kind` is a class with Pydantic validation."""
    return "pydantic" in sys.modules and (
        hasattr(kind, "__pydantic_validator__") or hasattr(kind, "__get_pydantic_core_schema__")
    )


@lru_cache(maxsize=1024)
def pydantic_adapter(kind: Any) -> Any:
    """Return Pydantic's `TypeAdapter` for a class for which `is_pydantic` is True."""
    return sys.modules["pydantic"].TypeAdapter(kind)


def fields_of(value: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass, struct or Pydantic model by name, or None for any other value."""
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    kind: Any = type(value)
    names = _field_names(kind)
    if names is None:
        return None
    fields = {name: item for name in names if (item := getattr(value, name, _UNSET)) is not _UNSET}
    extra = getattr(value, "__pydantic_extra__", None)
    return fields | extra if extra else fields


@lru_cache(maxsize=1024)
def _field_names(kind: Any) -> tuple[str, ...] | None:
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    if hasattr(kind, "__pydantic_fields_set__") or hasattr(kind, "__pydantic_root_model__"):
        return tuple(kind.model_fields)
    return None


def _plain(value: Any, aliases: bool) -> Any:
    kind = type(value)
    if kind is str or kind is int or kind is bool or value is None:
        return value
    if kind is float:
        if not isfinite(value):
            raise InvalidValue("NaN and infinity are not valid JSON numbers")
        return value
    if kind is dict:
        return _object(value.items(), aliases)
    if kind is list:
        return _array(value, aliases)
    if isinstance(value, Enum):
        return _plain(value.value, aliases)
    if is_pydantic(kind):
        return _pydantic(value, aliases)
    if isinstance(value, msgspec.Struct):
        return _struct(value, aliases)
    if dataclasses.is_dataclass(kind):
        return _object((fields_of(value) or {}).items(), aliases)
    if isinstance(value, Mapping):
        return _object(value.items(), aliases)
    if isinstance(value, list | tuple | deque):
        return _array(value, aliases)
    if isinstance(value, set | frozenset):
        return sorted(_array(value, aliases), key=msgspec.json.encode)
    return _scalar(value)


def _scalar(value: object) -> Any:
    if isinstance(value, PurePath):
        return str(value)
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int | float):
        return _plain(int(value) if isinstance(value, int) else float(value), aliases=True)
    try:
        return msgspec.json.decode(msgspec.json.encode(value))
    except (TypeError, ValueError, msgspec.MsgspecError):
        raise InvalidValue(f"{type(value).__name__} cannot be stored as JSON") from None


def _array(items: Iterable[object], aliases: bool) -> list[Any]:
    array: list[Any] = []
    try:
        for item in items:
            array.append(_plain(item, aliases))
    except InvalidValue as error:
        raise error.inside(len(array)) from None
    return array


def _object(items: Iterable[tuple[object, object]], aliases: bool) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for key, item in items:
        name = key if type(key) is str else _name(key, aliases)
        try:
            if name in members:
                raise InvalidValue('two dict keys become the same JSON key, as 1 and "1" would')
            members[name] = _plain(item, aliases)
        except InvalidValue as error:
            raise error.inside(name) from None
    return members


def _name(key: object, aliases: bool) -> str:
    name = _plain(key, aliases)
    if type(name) not in (str, int, float):
        raise InvalidValue(f"{type(key).__name__} cannot be the key of a JSON object")
    return str(name)


def _struct(value: msgspec.Struct, aliases: bool) -> Any:
    config = value.__struct_config__
    items = msgspec.structs.astuple(value)
    if config.array_like:
        return _array(items if config.tag is None else (config.tag, *items), aliases)
    tag = [] if config.tag is None else [(config.tag_field, config.tag)]
    members = zip(value.__struct_encode_fields__, items, strict=True)
    return _object([*tag, *(member for member in members if member[1] is not msgspec.UNSET)], aliases)


def _pydantic(value: Any, aliases: bool) -> Any:
    try:
        adapter = pydantic_adapter(value.__class__)
        data = adapter.dump_python(value, mode="json", by_alias=aliases, round_trip=True, warnings=False)
    except RecursionError:
        raise
    except Exception as error:  # a custom serializer can raise anything
        raise InvalidValue(f"{type(value).__name__} cannot be stored as JSON: {error}") from None
    data = _plain(data, aliases)
    if _SECRET_MASK in repr(data):
        _reject_masked_secrets(value, repr(data))
    return data


def _reject_masked_secrets(value: Any, text: str) -> None:
    """Raise `InvalidValue` if serializing `value` masked a secret, such as a Pydantic `SecretStr`.

    `text` is the serialized form of `value`. Pydantic writes asterisks in place of a secret, so storing
    `text` would silently lose the real value.
    """
    if hasattr(value, "get_secret_value") and repr(value.get_secret_value()) not in text:
        raise InvalidValue(
            f"cannot store a secret ({type(value).__name__}), because it would be saved as asterisks. "
            "Have the task load the secret itself, for example from an environment variable"
        )
    members = value if isinstance(value, Mapping) else fields_of(value)
    if members is None and isinstance(value, list | tuple | set | frozenset):
        members = dict(enumerate(value))
    for step, item in (members or {}).items():
        try:
            _reject_masked_secrets(item, text)
        except InvalidValue as error:
            raise error.inside(step) from None
