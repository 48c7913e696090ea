"""JSON encoding for API requests that contain dataclasses, Pydantic models or dates."""

from __future__ import annotations

from typing import Any, Final

from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest

_SCALAR_MODULES: Final = frozenset({"datetime", "decimal", "enum", "uuid"})


def encode_with_models(fields: Any) -> bytes:
    """Encode a request as JSON, converting typed values such as dataclasses to plain JSON.

    Dataclasses, msgspec structs, Pydantic models, dates, times, UUIDs, decimals and enums are converted.

    JSON cannot represent sets, bytes or non-string keys. These are allowed only inside a dataclass, struct or
    model, whose field types say how to restore them.

    Raises:
        InvalidRequest: A value cannot be stored as JSON.
    """
    try:
        return strict_json(fields)
    except InvalidRequest as rejection:
        try:
            converted = _converted(fields, "")
        except RecursionError:
            raise rejection from None
    return strict_json(converted)


def _converted(value: Any, path: str) -> Any:
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, dict):
        return {key: _converted(item, f"{path}.{key}") for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_converted(item, f"{path}[{index}]") for index, item in enumerate(value)]
    return _converted_object(value, path)


def _converted_object(value: object, path: str) -> Any:
    from tessera.core.documents.plain_json import (  # most requests are plain JSON
        InvalidValue,
        fields_of,
        plain_json,
    )

    is_scalar = any(kind.__module__ in _SCALAR_MODULES for kind in type(value).__mro__)
    if not is_scalar and fields_of(value) is None:
        return value
    try:
        return plain_json(value)
    except InvalidValue as error:
        raise InvalidRequest(f"{path.lstrip('.')}{error.path}: {error.reason}") from None
