"""Store a step's result as JSON, and restore it without validating it again.

SDKs build their responses without validation, and send back only the fields that were set. Validating
recorded JSON would reject some responses and alter others, so objects are rebuilt from their attributes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from math import isfinite
from typing import Any, Final

import msgspec

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.stored import changes, custom, objects
from tessera.durable.stored.reader import Reader
from tessera.durable.stored.writer import CIRCULAR, Scope, Writer

_CLASSES_CACHED_MAX: Final = 1_024
_flat_types: dict[type, Any] = {}


def dump(value: Any, hint: Any = Any, *, scope: Scope = Scope.PUBLIC) -> tuple[Any, Any, Any]:
    """Convert a value to JSON from which `load` restores it.

    Args:
        value: The value.
        hint: The return annotation of the function that produced it. The value need not match it.
        scope: Decides whether credentials are also left out of the value's public parts.

    Returns:
        Readable JSON, whose key order must be kept; JSON that describes the types, or None if there is
        nothing to describe; and the copy that `load` returns for these two.

    Raises:
        InvalidValue: The value cannot be stored.
    """
    kind: Any = type(value)
    fields = objects.flat_fields(value)
    if fields is None or scope is not Scope.PUBLIC or hint not in (Any, kind) or custom.registered:
        return _dump(value, hint, scope)
    # Small records are common, and all those of one class have the same description.
    types = _flat_types.get(kind)
    if types is None:
        if len(_flat_types) >= _CLASSES_CACHED_MAX:
            _flat_types.clear()
        types = _flat_types[kind] = _dump(value, Any, scope)[1]
    copy = object.__new__(kind)
    vars(copy).update(fields)
    declared = objects.declared(kind) or {}
    is_exact = all(type(item) is declared[name].hint for name, item in fields.items())
    return (
        dict(fields),
        types | {"annotated": hint is kind and (is_exact or changes.has_type(copy, hint))},
        copy,
    )


def _dump(value: Any, hint: Any, scope: Scope) -> tuple[Any, Any, Any]:
    try:
        if (
            scope is Scope.PUBLIC
            and _is_plain(value)
            and (hint is type(value) or changes.has_type(value, hint))
        ):
            text = msgspec.json.encode(value)
            return msgspec.json.decode(text), None, msgspec.json.decode(text)
    except (ValueError, RecursionError):
        pass  # the writer deals with lone surrogates, huge integers and cycles
    with _as_invalid_value():
        writer = Writer(scope)
        output, root = writer.write(value)
        if writer.omissions and hint is not Any:
            output, root = writer.validated(value, hint) or (output, root)
        rows = msgspec.json.decode(msgspec.json.encode(list(writer.rows))) if root else []
        copy = Reader(rows, writer.classes).read(output, root, hint)
        fits = changes.has_type(copy, hint)
        types = {"root": root, "rows": rows, "annotated": fits and hint is not Any}
        return output, types if root or not fits else None, copy


def load(output: Any, types: Any, hint: Any = Any) -> Any:
    """Restore a value from the first two results of `dump`.

    `hint` is the function's current return annotation. It finds classes that were moved or renamed. A value
    that matched the annotation when it was recorded, but no longer does, is converted to it.

    Raises:
        InvalidValue: A class is missing, or has changed so that the value no longer fits.
    """
    if types is None and type(output) not in (list, dict) and (hint is Any or hint is type(output)):
        return output
    types = types or {"root": 0, "rows": [], "annotated": True}
    with _as_invalid_value():
        value = Reader(types["rows"], {}).read(output, types["root"], hint)
        return changes.adapted(value, hint) if types["annotated"] else value


def _is_plain(value: Any) -> bool:
    kind = type(value)
    if kind is dict:
        return set(map(type, value)) <= {str} and all(map(_is_plain, value.values()))
    if kind is list:
        return all(map(_is_plain, value))
    return isfinite(value) if kind is float else kind is str or kind is int or kind is bool or value is None


@contextmanager
def _as_invalid_value() -> Iterator[None]:
    try:
        yield
    except InvalidValue:
        raise
    except RecursionError:
        raise InvalidValue(CIRCULAR) from None
    except Exception as error:  # a codec, a default factory or an import can raise anything
        raise InvalidValue(f"{type(error).__name__}: {error}") from error
