"""Store a task's result.

The store limits a task's output to 1 MiB of canonical JSON, which sorts keys and has one type of number. If
that would change the result, an exact copy is recorded with the task's steps.
"""

from __future__ import annotations

import hashlib
from collections import deque
from contextlib import suppress
from typing import Any, Final

import msgspec

from tessera.core.canonical_json import canonical
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import TesseraError
from tessera.core.limits import OUTPUT_BYTES_MAX
from tessera.durable.declaration import Parameters
from tessera.durable.stored import changes, codec, objects
from tessera.durable.validation import values

_PLACEHOLDER: Final = "$result_in_steps"  # its value is a hash, so that the receipt covers the result
_PREVIEW_BYTES_MAX: Final = 16 << 10


def pack(parameters: Parameters, value: Any) -> tuple[Any, Any]:
    """Return the output to submit for a task's result, and its exact copy, or None if it needs none.

    Raises:
        InvalidValue: The result does not match the return annotation, or cannot be stored.
    """
    hint, shape = parameters.result_type
    output = text = type_error = None
    try:
        output, converted = values.round_trip(value, shape)
        annotated = _as_annotated(value, converted)
        text = _canonical(output)
        value = annotated
    except InvalidValue as error:
        type_error = error
    # `text` is None if the result does not match its annotation, or the store would reject it.
    if text and _survives(value, converted):
        return output, None
    try:
        data, types, _ = codec.dump(value, hint)
        if type_error and not changes.fits(value, shape):
            raise type_error
    except InvalidValue as error:
        raise error.inside("result") from None
    content = msgspec.json.encode([data, types])
    if text:
        with suppress(InvalidValue):
            decoded = unpack(parameters, msgspec.json.decode(text), None)
            if msgspec.json.encode(codec.dump(decoded, hint)[:2]) == content:
                return output, None
    else:
        output = {_PLACEHOLDER: hashlib.sha256(content).hexdigest()}
        output |= {"preview": data} if _canonical([data], _PREVIEW_BYTES_MAX) else {}
    return output, {"digest": _digest(output), "value": data, "types": types}


def unpack(parameters: Parameters, output: Any, exact: Any) -> Any:
    """Restore a task's result from what `pack` returned. An `exact` copy of another output is ignored.

    Raises:
        InvalidValue: The result no longer fits the return annotation, or its exact copy is missing.
    """
    hint, shape = parameters.result_type
    try:
        if isinstance(exact, dict) and exact.get("digest") == _digest(output):
            return codec.load(exact["value"], exact["types"], hint)
        if isinstance(output, dict) and _PLACEHOLDER in output:
            raise InvalidValue(
                "it is stored with the task's steps, because it is large or not plain JSON. Read it with "
                "Handle.result(). If the steps have been deleted, run the task again"
            )
        value = values.decode(output, shape)
        changes.check_names(output, value)
    except InvalidValue as error:
        raise error.inside("result") from None
    return value


def _survives(value: Any, converted: Any) -> bool:
    """Return True for the common values that canonical JSON is certain to keep as they are."""
    kind = type(value)
    if kind is not type(converted):
        return False
    if kind is list:
        return all(map(_survives, value, converted))
    if kind is dict:
        is_sorted = all(type(key) is str and key.isascii() for key in value) and list(value) == sorted(value)
        return is_sorted and all(_survives(item, converted[key]) for key, item in value.items())
    fields = objects.flat_fields(value)
    if fields is not None:
        return fields == objects.flat_fields(converted)
    return abs(value) < 2**53 if kind is int else value is None or kind in (str, bool)


def _as_annotated(value: Any, converted: Any) -> Any:
    """Return `value` with the sequence and number types of `converted`, which follows the annotation."""
    if type(value) in (list, tuple, deque):
        return type(converted)(map(_as_annotated, value, converted))
    if type(value) is dict:
        return {key: _as_annotated(item, converted[key]) for key, item in value.items()}
    return converted if type(value) in (int, float, set, frozenset) else value


def _canonical(output: Any, bytes_max: int = OUTPUT_BYTES_MAX) -> bytes | None:
    """Return an output as the store would keep it, or None if the store would reject it."""
    try:
        return canonical(msgspec.json.encode(output), "output", bytes_max).encode()
    except (TesseraError, ValueError):
        return None


def _digest(output: Any) -> str:
    return hashlib.sha256(_canonical(output) or b"").hexdigest()
