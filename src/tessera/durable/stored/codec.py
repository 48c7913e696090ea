"""Store a step's result as JSON, and restore it without validating it again.

SDKs build their responses without validation, and send back only the fields that were set. Validating
recorded JSON would reject some responses and alter others, so objects are rebuilt from their attributes.

Stored data has two parts: readable JSON, and a table whose *rows* describe the types that JSON cannot express
(see `writer.py`). A class's row has its *stamps*, checksums of its fields' types, which reveal a later
change.
"""

from __future__ import annotations

import json
import re
import sys
from collections import OrderedDict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import Enum
from itertools import cycle
from math import isfinite
from typing import Any, Final, TypeVar, is_typeddict

import msgspec

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.stored import changes, classes, custom, objects
from tessera.durable.stored.writer import BASES, CIRCULAR, Scope, Writer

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
    """Return True if a value consists only of JSON's types, so that it needs no description."""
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


class Reader:
    """Rebuilds one value from the JSON and the table that `writer.py` produces.

    Each `_read_FORM` method takes the JSON, its annotation and the row's details. A stored class name is
    never simply called: each form checks that the class is of the kind that it restores.
    """

    def __init__(self, rows: list[Any], known: dict[int, Any]) -> None:
        """Create a reader for a table. `known` holds the classes that need no lookup, by row number."""
        self._rows = rows
        self._classes = known
        self._changed: dict[int, bool] = {}

    def read(self, data: Any, row: int, hint: Any = Any) -> Any:
        """Return the value for some JSON and its row number. It shares nothing mutable with the JSON."""
        if not row:
            return msgspec.json.decode(msgspec.json.encode(data)) if type(data) in (list, dict) else data
        form, *details = self._rows[row - 1]
        method = getattr(self, f"_read_{form}", None)
        if method is None:
            raise InvalidValue("it was recorded by a newer version of Tessera. Upgrade this process")
        return method(data, hint, *details)

    def _class(self, row: int, hint: Any, base: type = object) -> Any:
        """Return the class in a row, and note whether its fields have changed since it was recorded."""
        if row not in self._classes:
            _, name, stamps, _ = self._rows[row - 1]
            try:
                kind = _latest(classes.find(name, hint), dict(stamps), hint)
            except InvalidValue:
                kind = _renamed(hint, dict(stamps), base)
                if kind is None:
                    raise
            self._classes[row] = kind
            self._changed[row] = bool(stamps) and dict(stamps) != dict(objects.stamps(kind))
        kind = self._classes[row]
        if not issubclass(kind, base):
            raise InvalidValue(
                f"{kind.__name__} is not a subclass of {base.__name__}, as it was when recorded"
            )
        return kind

    def _read_aside(self, data: None, hint: Any, text: str, row: int) -> Any:
        return self.read(json.loads(text), row, hint)

    def _read_text(self, data: str, hint: Any, *codes: int) -> str:
        characters = map(chr, codes)
        return re.sub("\ufffd", lambda _: next(characters), data)

    def _read_list(self, data: Iterable[Any], hint: Any, rows: list[int]) -> list[Any]:
        return list(map(self.read, data, cycle(rows), cycle([hint])))

    def _read_set(self, data: list[Any], hint: Any, rows: list[int], is_mutable: bool) -> Any:
        return (set if is_mutable else frozenset)(self._read_list(data, hint, rows))

    def _read_dict(self, data: dict[str, Any], hint: Any, rows: list[int], keys: int) -> dict[Any, Any]:
        items = self._read_list(data.values(), hint, rows)
        return dict(zip(self.read(None, keys, hint) if keys else data, items, strict=True))

    def _read_codec(self, data: Any, hint: Any, name: str | int, row: int, details: int) -> Any:
        if isinstance(name, str):
            codec = custom.BUILT_IN[name]
        elif base := custom.registered_base(kind := self._class(name, hint)):
            codec = custom.registered[base]
        else:
            raise InvalidValue(
                f"{kind.__name__} has no codec here. Call register_codec for it at module level"
            )
        return codec.decode(self.read(data, row, hint), *self.read((), details))

    def _read_enum(self, data: Any, hint: Any, number: int, row: int, *unknown: str) -> Any:
        kind = self._class(number, hint, Enum)
        value = self.read(data, row)
        if not unknown or any(member.value == value for member in kind):
            return kind(value)
        base = kind._member_type_  # an SDK made up this member for a value that it did not know
        member = object.__new__(kind) if base is object else base.__new__(kind, value)
        member._name_ = unknown[0]
        member._value_ = value
        return member

    def _read_subclass(self, data: Any, hint: Any, number: int, row: int) -> Any:
        content = self.read(data, row, hint)
        if type(content) not in BASES:
            raise InvalidValue("the record is damaged")
        kind = self._class(number, hint, type(content))
        base: Any = OrderedDict if issubclass(kind, OrderedDict) else type(content)
        value = base.__new__(kind, content)
        if isinstance(content, list | set | dict):
            base.__init__(value, content)
        return value

    def _read_validated(self, data: Any, hint: Any, number: int, row: int, *notes: Any) -> Any:
        if not number and hint is Any:
            raise InvalidValue("the function's return annotation is needed to rebuild it. Restore it")
        kind = self._class(number, hint) if number else hint
        value = changes.validated(self.read(data, row), kind)
        parts = list(objects.within(value))
        if len(parts) == len(notes):  # a deployment may have added a part
            for part, (explicit, *attributes) in zip(parts, notes, strict=True):
                getattr(part, "__pydantic_fields_set__", set()).intersection_update(explicit)
                for name, aside in attributes:
                    vars(part)[name] = self.read(None, aside)
        return value

    def _read_object(self, data: Any, hint: Any, number: int, *details: Any) -> Any:
        rows, names, extra_names, explicit, attributes, is_root = details
        kind = self._class(number, hint)
        stamps = dict(self._rows[number - 1][2])
        fields = objects.declared(kind)
        if fields is None and not is_typeddict(kind):
            raise InvalidValue(f"{kind.__name__} is not a model or dataclass, as it was when recorded")
        names = list(filter(None, stamps)) if names is None else names
        members = [*names, *extra_names]
        if is_root:
            items = [data]
        elif type(data) is dict:
            items = list(data.values())
        else:
            items = data
        state: dict[str, Any] = {}
        extra: dict[str, Any] = {}
        for name, item, row in zip(members, items[len(items) - len(members) :], cycle(rows)):  # skips a tag
            inner = fields[name].hint if fields and name in fields else Any
            if row and (type(inner) is TypeVar or getattr(inner, "__parameters__", ())):
                inner = hint  # only the outer annotation has the type arguments
            target = state if len(state) < len(names) else extra
            try:
                target[name] = self.read(item, row, inner)
            except InvalidValue as error:
                raise error.inside(name) from None
        if fields is None:
            return state
        for name, row in attributes:
            private = getattr(kind, "__private_attributes__", {}).get(name)
            if row:
                state[name] = self.read(None, row)
            elif private and private.default_factory not in (None, list, dict, set):
                state[name] = private.default_factory()  # a new lock or client
        explicit = set(names if explicit is None else explicit)
        if self._changed.get(number):
            changes.migrate(kind, stamps, data, state, extra, explicit)
        return objects.build(kind, state, extra, explicit)


def _latest(kind: Any, stamps: dict[str, int], hint: Any) -> Any:
    """Return the latest matching definition of a class that a function defines each time it runs."""
    is_global = getattr(sys.modules.get(kind.__module__), kind.__qualname__, None) is kind
    if is_global or "[" in kind.__name__ or kind in classes.mentioned(hint):
        return kind
    for other in reversed(type.__subclasses__(kind.__base__)):
        is_namesake = (other.__module__, other.__qualname__) == (kind.__module__, kind.__qualname__)
        if is_namesake and (not stamps or dict(objects.stamps(other)) == stamps):
            return other
    return kind


def _renamed(hint: Any, stamps: dict[str, int], base: type) -> Any:
    """Return the only class in an annotation that can replace a missing one, or None."""
    matching = {
        kind
        for kind in classes.mentioned(hint)
        if (stamps.keys() <= dict(objects.stamps(kind)).keys() if stamps else base in kind.__mro__[:-1])
    }
    return matching.pop() if len(matching) == 1 else None
