"""Canonical JSON (RFC 8785), strict JSON encoding of library arguments, and the receipt hash.

msgspec does the parsing and encoding. This module adds the remaining rules: numbers are formatted as in
JavaScript, keys are sorted by UTF-16 code unit, and integers that JavaScript would round are rejected. Most
documents take the fast path of one decode and one encode. A document is traversed in Python only if a scan of
its bytes shows that a rule may apply, or to find the path of an invalid value.

A *receipt* proves that a task's result was submitted. See docs/decisions/json.md#canonical-json.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable
from decimal import Decimal
from math import inf, isfinite
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Raw

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX, INTEGER_MAX

# Half of Python's recursion limit, so that the result never depends on the depth of the caller's stack.
LEVELS_MAX: Final = 500
Result = TypeVar("Result")
_UNSAFE_INTEGER = "integer exceeds 2^53 - 1: send it as a string"
_OVERFLOW = "number is too large for a double"
_NOT_FINITE = "NaN and infinity are not valid JSON numbers"
_LONE_SURROGATE = "a lone surrogate is not valid Unicode"
_TOO_DEEP = f"nested too deeply: more than {LEVELS_MAX} levels"
_PATH_BYTES_MAX: Final = 128 << 10  # larger documents take too long to search for an error's path
_SCALAR_MODULES: Final = frozenset({"datetime", "decimal", "enum", "uuid"})


def _reject_unsupported(value: object) -> object:
    """Raise `TypeError` for a value that cannot be encoded. This is the encoder's `enc_hook`."""
    raise TypeError(
        value.reason if isinstance(value, _Unwritable) else f"{type(value).__name__} is not JSON serializable"
    )


_encode = msgspec.json.Encoder(order="deterministic", enc_hook=_reject_unsupported).encode
_encode_as_ordered = msgspec.json.Encoder().encode
_decode_as_python = msgspec.json.Decoder().decode

# Canonicalization never removes these bytes, except along with a duplicate key.
_STRUCTURAL_BYTES = b',:[]{}"'
# This table turns each digit into "0", so that a substring search finds numbers as long as 2^53.
_DIGITS_AS_ZERO = bytes(0x30 if 0x30 <= byte <= 0x39 else 0x20 for byte in range(256))
_SIXTEEN_DIGITS = b"0" * 16
_UNPRINTABLE = 10**4300  # Python does not convert integers with more digits to text
_SURROGATE = "[\ud800-\udfff]"  # rarely needed, so compiled on first use
_LEADS_BEFORE_SURROGATES = (b"\xee", b"\xef")  # UTF-8 lead bytes of U+E000 to U+FFFF
_LEADS_OF_PAIRS = (b"\xf0", b"\xf1", b"\xf2", b"\xf3", b"\xf4")  # UTF-8 lead bytes of UTF-16 surrogate pairs


class _Unwritable:
    """A placeholder for a decoded number that has no canonical form. Encoding it raises an error."""

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        self.reason = reason


def canonical(raw: Raw | bytes, where: str, bytes_max: int) -> str:
    """Return the canonical form (RFC 8785) of a JSON document.

    If an object has a duplicate key, the last value wins.

    Args:
        raw: The JSON document, in UTF-8.
        where: The document's name in error messages, such as `output`.
        bytes_max: The maximum size of the canonical text, in bytes.

    Raises:
        InvalidRequest: The document is not valid JSON, contains a lone surrogate or an integer that
            JavaScript would round, is nested more than 500 levels deep, or exceeds `bytes_max`.
    """
    try:
        return _canonical(raw, where, bytes_max)
    except RecursionError:
        return call_on_fresh_stack(_canonical, raw, where, bytes_max, True)  # is_new_stack


def call_on_fresh_stack(work: Callable[..., Result], *args: Any) -> Result:
    """Call a function in a new thread, which starts with an empty stack, and return the result.

    Processing a deeply nested document can need half of Python's recursion limit. The calling thread may not
    have that much left.
    """
    from concurrent.futures import ThreadPoolExecutor  # imported lazily: rarely needed

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work, *args).result()


def _canonical(raw: Raw | bytes, where: str, bytes_max: int, is_new_stack: bool = False) -> str:
    document = bytes(raw)
    if (
        len(document) > bytes_max
        and len(document) - len(document.translate(None, _STRUCTURAL_BYTES)) > bytes_max
    ):
        raise _too_long(where, bytes_max)  # reject it before decoding millions of values
    try:
        value = _decode(document)
        text = _encode(value)
    except (msgspec.MsgspecError, TypeError, RecursionError) as error:
        if isinstance(error, RecursionError) and not is_new_stack:
            raise
        raise _document_error(document, where, _reason(error)) from error
    if len(text) > bytes_max:
        raise _too_long(where, bytes_max)
    if _may_be_long_or_deep(document):
        _check_integers_and_depth(value, document, where)
    if not text.isascii() and _orders_may_differ(text):
        _sort_by_utf16(value)
        text = _encode_as_ordered(value)
    return text.decode()


def _too_long(where: str, bytes_max: int) -> InvalidRequest:
    return InvalidRequest(f"{where}: more than the maximum size of {bytes_max} bytes when encoded as JSON")


def strict_json(value: object, where: str = "") -> bytes:
    """Encode a Python value as compact UTF-8 JSON, without coercing any types.

    Args:
        value: None, a bool, a number, a string, or a list, tuple or string-keyed dict of such values.
        where: The value's name in error messages, such as `brief`.

    Raises:
        InvalidRequest: The value contains another type, NaN, infinity, a lone surrogate or a circular
            reference. The message gives the path of the offending item.
    """
    try:
        return _strict_json(value, where)
    except RecursionError:
        return call_on_fresh_stack(_strict_json, value, where, True)  # is_new_stack


def _strict_json(value: object, where: str, is_new_stack: bool = False) -> bytes:
    try:
        text = _encode(value)
        # The value contains a tuple, or a type that msgspec coerces and `json` rejects.
        if _decode_as_python(text) != value:
            _dumps(value)
        return text
    except (msgspec.MsgspecError, TypeError, ValueError, RecursionError):
        pass  # the traversal below finds the offending item
    try:
        fault = _first_fault(value)
        if fault is None:
            return _dumps(value).encode()
    except RecursionError:
        if not is_new_stack:
            raise
        fault = ("nested too deeply, or contains a circular reference", [])
    raise _error_at(where, fault)


def _dumps(value: object) -> str:
    import json  # imported lazily: rarely needed

    return json.dumps(value, ensure_ascii=False, allow_nan=False, sort_keys=True, separators=(",", ":"))


def ordered_json(value: object) -> bytes:
    """Encode a Python value as compact JSON, keeping each dict's keys in their original order.

    Raises `InvalidRequest` if the value is not plain JSON data.
    """
    try:
        text = msgspec.json.encode(value)
        if _decode_as_python(text) == value:
            return text
    except (msgspec.MsgspecError, TypeError, ValueError, RecursionError):
        pass  # `strict_json` finds the offending item
    strict_json(value)
    import json  # imported lazily: rarely needed

    encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
    try:
        return encode(value).encode()
    except RecursionError:
        return call_on_fresh_stack(encode, value).encode()


def request_json(operation: str, fields: object) -> bytes:
    """Encode the request `fields` of an operation as JSON.

    Keys are sorted, except in requests that ask questions. These may include a JSON Schema for a person's
    answer, and the order of its keys sets the order of the form fields in the web UI. A message keeps its
    order too.
    """
    is_ordered = operation in ("ask", "park", "update_waits", "send_message")
    return ordered_json(fields) if is_ordered else strict_json(fields)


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
            converted = _with_plain_values(fields, "")
        except RecursionError:
            raise rejection from None
    return strict_json(converted)


def _with_plain_values(value: Any, path: str) -> Any:
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, dict):
        return {key: _with_plain_values(item, f"{path}.{key}") for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_with_plain_values(item, f"{path}[{index}]") for index, item in enumerate(value)]
    return _plain_object(value, path)


def _plain_object(value: object, path: str) -> Any:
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


def json_text(value: object) -> str:
    """Encode a trusted value as compact JSON with sorted keys. Use `strict_json` for user input."""
    return _encode(value).decode()


def step_hash(key: str, *documents: bytes) -> str:
    """Return the hex SHA-256 that protects a step's key, blob list, detail and output."""
    import hashlib  # imported lazily: it slows down start-up

    return hashlib.sha256(b"\0".join((key.encode(), *documents))).hexdigest()


def receipt_hash(task_id: str, fencing_token: int, ok: bool, output: str, error: str | None) -> str:
    """Compute a receipt's hash: the SHA-256 of the task's outcome in canonical JSON.

    Args:
        task_id: The id of the task.
        fencing_token: The token of the lease that submitted the result.
        ok: True if the task succeeded.
        output: The task's output as canonical JSON text, as returned by `canonical`.
        error: The submitted error message, or None.

    Returns:
        The hash as 64 lowercase hex digits.

    Raises:
        InvalidRequest: `task_id` or `error` contains a lone surrogate.
    """
    import hashlib  # imported lazily: clients never compute this hash

    document = {
        "task_id": task_id,
        "fencing_token": fencing_token,
        "ok": ok,
        "output": Raw(output.encode()),
        "error": error,
    }
    try:
        return hashlib.sha256(_encode(document)).hexdigest()
    except UnicodeEncodeError as cause:
        name = "error" if error is not None and re.search(_SURROGATE, error) else "task_id"
        raise InvalidRequest(f"{name}: {_LONE_SURROGATE}") from cause


def _number(literal: str) -> object:
    """Parse a JSON number so that it is later serialized exactly as in JavaScript.

    This is called only for numbers that have a fraction or an exponent.
    """
    value = float(literal)
    size = abs(value)
    if 1e-5 <= size < INTEGER_MAX and value % 1:
        return value  # msgspec formats these, and numbers below 1e-6, like JavaScript
    if size == inf:
        return _Unwritable(_OVERFLOW)
    if size >= 1e21:
        return Raw(repr(value).encode())
    if size > INTEGER_MAX:
        return _Unwritable(_UNSAFE_INTEGER)
    if value.is_integer():
        return int(value)
    return Raw(format(Decimal(repr(value)), "f").encode()) if size >= 1e-6 else value


_decode = msgspec.json.Decoder(float_hook=_number).decode


def _orders_may_differ(text: bytes) -> bool:
    """Return True if the JSON keys in `text` could sort differently in UTF-16 than in UTF-8.

    This requires two characters in the text: one in the range U+E000 to U+FFFF, and one above U+FFFF.
    """
    return any(lead in text for lead in _LEADS_BEFORE_SURROGATES) and any(
        lead in text for lead in _LEADS_OF_PAIRS
    )


def _sort_by_utf16(value: object) -> None:
    """Sort the keys of every object by UTF-16 code unit, in place and without recursion."""
    stack = [value]
    while stack:
        node = stack.pop()
        if isinstance(node, dict):
            for key in sorted(node, key=lambda key: key.encode("utf-16-be")):
                node[key] = node.pop(key)
            stack.extend(node.values())
        elif isinstance(node, list):
            stack.extend(node)


def _may_be_long_or_deep(document: bytes) -> bool:
    """Return True if the document could contain an integer beyond 2^53 - 1 or be nested too deeply."""
    return document.translate(_DIGITS_AS_ZERO).find(_SIXTEEN_DIGITS) >= 0 or (
        len(document) > 2 * LEVELS_MAX and document.count(b"[") + document.count(b"{") > LEVELS_MAX
    )


def _check_integers_and_depth(value: object, document: bytes, where: str) -> None:
    """Raise `InvalidRequest` for oversized integers or excessive nesting. Does not use recursion."""
    level: list[Any] = [[value]]
    for _ in range(LEVELS_MAX + 1):
        next_level: list[Any] = []
        for node in level:
            for item in node.values() if type(node) is dict else node:
                kind = type(item)
                if kind is dict or kind is list:
                    next_level.append(item)
                elif kind is int and not -INTEGER_MAX <= item <= INTEGER_MAX:
                    raise _document_error(document, where, _UNSAFE_INTEGER)
        if not next_level:
            return
        level = next_level
    raise InvalidRequest(f"{where}: {_TOO_DEEP}")


def _reason(error: Exception) -> str:
    """Return a readable message for a decoding or encoding error."""
    if isinstance(error, RecursionError):
        return _TOO_DEEP
    return _UNSAFE_INTEGER if "Integer value out of range" in str(error) else str(error)


def _document_error(document: bytes, where: str, reason: str) -> InvalidRequest:
    """Build the error for an invalid document, with the path of the first invalid value if possible.

    The path is found with the standard library's parser, which is more lenient than msgspec's. If no invalid
    value is found, the error reports `reason` instead.
    """
    import json

    if document.startswith(codecs.BOM_UTF8):
        return _error_at(where, ("starts with a byte order mark", []))
    if len(document) > _PATH_BYTES_MAX:
        return _error_at(where, (reason, []))
    try:
        tree = json.loads(
            document.decode("utf-8", "surrogatepass"),
            parse_int=_integer_fault,
            parse_float=_number_fault,
            parse_constant=_constant_fault,
        )
        fault = _first_fault(tree)
    except (ValueError, RecursionError):
        fault = None  # the lenient parser failed too
    return _error_at(where, fault or (reason, []))


def _integer_fault(literal: str) -> _Unwritable | None:
    return _Unwritable(_UNSAFE_INTEGER) if len(literal) > 17 or abs(int(literal)) > INTEGER_MAX else None


def _number_fault(literal: str) -> _Unwritable | None:
    number = _number(literal)
    return number if isinstance(number, _Unwritable) else None


def _constant_fault(literal: str) -> _Unwritable:
    return _Unwritable(_NOT_FINITE)


_Fault = tuple[str, list[str]]  # the reason, and the path segments from leaf to root


def _first_fault(value: object) -> _Fault | None:
    """Search `value` recursively for anything that is not valid JSON.

    Return the first problem and its path, or None.
    """
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                return f"object keys must be strings, not {type(key).__name__}", []
            reason = _leaf_fault(key)
            fault = (reason, []) if reason is not None else _first_fault(item)
            if fault is not None:
                fault[1].append(_path_segment(key))
                return fault
        return None
    if isinstance(value, (list, tuple)):
        for index, item in enumerate(value):
            fault = _first_fault(item)
            if fault is not None:
                fault[1].append(f"[{index}]")
                return fault
        return None
    reason = _leaf_fault(value)
    return None if reason is None else (reason, [])


def _path_segment(key: str) -> str:
    import json

    return f".{key}" if key.isascii() and key.isidentifier() else f"[{json.dumps(key)}]"


def _leaf_fault(value: object) -> str | None:
    if value is None:
        return None
    if isinstance(value, str):
        return _LONE_SURROGATE if re.search(_SURROGATE, value) else None
    if isinstance(value, float):
        return None if isfinite(value) else _NOT_FINITE
    if isinstance(value, int):
        return None if abs(value) < _UNPRINTABLE else "integer has more than 4300 digits"
    return (
        value.reason if isinstance(value, _Unwritable) else f"{type(value).__name__} is not JSON serializable"
    )


def _error_at(where: str, fault: _Fault) -> InvalidRequest:
    """Build the error for an invalid value, in the form `path: reason`.

    A long path is truncated so that the reason always fits within the message's length limit.
    """
    reason = fault[0][: DETAIL_CHARS_MAX // 2]
    path = (where + "".join(reversed(fault[1]))).lstrip(".") or "value"
    room = DETAIL_CHARS_MAX - len(reason) - 2
    if len(path) > room:
        path = path[: room - 1] + "…"
    return InvalidRequest(f"{path}: {reason}")
