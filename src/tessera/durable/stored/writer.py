"""Split a value into readable JSON and a table of what that JSON cannot express.

Each row of the table is a *form*, such as "list" or "enum", followed by its details, and refers to other rows
by number. Numbers start at 1, and 0 means plain JSON. Equal rows are shared, so a long list of similar
objects needs only a few. The `Reader` in `codec.py` has one method for each form.
"""

from __future__ import annotations

import inspect
import json
import re
from collections import defaultdict
from collections.abc import AsyncIterable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from enum import Enum, Flag, auto
from functools import partial
from math import isfinite
from typing import Any, Final

import msgspec

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.stored import classes, custom, objects
from tessera.durable.stored.credentials import is_credential, is_from_library, without_url_credentials
from tessera.durable.stored.exception_parts import is_raw_response
from tessera.durable.validation import values
from tessera.durable.validation.shape_builder import shape_of

Written = tuple[Any, int]  # JSON, and the number of its row
CIRCULAR: Final = "nested too deeply, or contains a circular reference"
_INTEGER_BITS_MAX: Final = 14_000  # Python refuses to parse more than 4,300 digits
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
BASES: Final[dict[Any, Any]] = {
    **{str: str.__str__, int: int.__int__, float: float.__float__},
    **{kind: kind for kind in (bytes, list, tuple, set, frozenset, dict)},
}


class Scope(Enum):
    """Where a value is, which decides whether credentials are left out of it."""

    PUBLIC = auto()  # a result and its fields, which are stored whole
    OWN = auto()  # the application's private data, which is stored whole except for library objects in it
    REDACTED = auto()  # a library's private data


class Writer:
    """Writes one value.

    Attributes:
        rows: The table, with each row's number.
        classes: The class of each `class` row, by its number.
        omissions: The number of private values left out, because they are credentials or not data.
    """

    def __init__(self, scope: Scope = Scope.PUBLIC) -> None:
        self.rows: dict[tuple[Any, ...], int] = {}
        self.classes: dict[int, Any] = {}
        self.omissions = self._redactions = 0
        self._scope = scope
        self._numbers: dict[type, int] = {}
        self._enclosing: set[int] = set()

    def write(self, value: Any) -> Written:
        """Return a value's JSON and row number, or raise `InvalidValue`."""
        kind = type(value)
        if kind is str:
            if self._scope is Scope.REDACTED and (redacted := without_url_credentials(value)) != value:
                value = redacted
                self._count_redactions(1)
            if value.isascii() or not _SURROGATE.search(value):
                return value, 0
            codes = map(ord, re.findall("[\ud800-\udfff\ufffd]", value))
            return _SURROGATE.sub("\ufffd", value), self.row("text", *codes)
        if value is None or kind is bool or (kind is float and isfinite(value)):
            return value, 0
        if kind is int and value.bit_length() <= _INTEGER_BITS_MAX:
            return value, 0
        if id(value) in self._enclosing:
            raise InvalidValue(CIRCULAR)
        self._enclosing.add(id(value))
        try:
            if kind is list:
                return self._list(value)
            return self._dict(value) if kind is dict else self._instance(value)
        finally:
            self._enclosing.remove(id(value))

    def row(self, *row: Any) -> int:
        """Add a row to the table unless it is already there, and return its number."""
        return self.rows.setdefault(row, len(self.rows) + 1)

    def _class(self, kind: Any) -> int:
        """Return the number of the row that names a class, with checksums of its fields' types."""
        if kind not in self._numbers:
            stamps = () if objects.declared(kind) is None else objects.stamps(kind)
            # The count keeps classes with the same name apart.
            self._numbers[kind] = self.row("class", classes.name_of(kind), stamps, len(self._numbers))
            self.classes[self._numbers[kind]] = kind
        return self._numbers[kind]

    def _aside(self, written: Written) -> int:
        """Keep a value in the table instead of the readable JSON."""
        return self.row("aside", json.dumps(written[0], separators=(",", ":")), written[1])

    def _items(self, items: Iterable[tuple[Any, Any]]) -> tuple[list[Any], tuple[int, ...]]:
        """Write the values of `(name, value)` pairs. If all have the same row, it is returned only once."""
        data = []
        rows = []
        for name, item in items:
            try:
                part, row = self.write(item)
            except InvalidValue as error:
                raise error.inside(name) from None
            data.append(part)
            rows.append(row)
        return data, tuple(rows if len(set(rows)) > 1 else rows[:1])

    def _list(self, value: list[Any]) -> Written:
        if value and type(value[0]) is float and set(map(type, value)) == {float} and isfinite(sum(value)):
            return value.copy(), 0
        data, rows = self._items(enumerate(value))
        return data, self.row("list", rows) if any(rows) else 0

    def _dict(self, value: dict[Any, Any]) -> Written:
        if self._scope is Scope.REDACTED:
            kept = {key: item for key, item in value.items() if not is_credential(key, item)}
            self._count_redactions(len(value) - len(kept))
            value = kept
        data, rows = self._items(value.items())
        if all(type(key) is str and key.isascii() for key in value):
            return dict(zip(value, data, strict=True)), self.row("dict", rows, 0) if any(rows) else 0
        keys, row = self._list(list(value))
        aside = self._aside((keys, row)) if row or set(map(type, keys)) != {str} else 0
        return _keyed(keys, data), self.row("dict", rows, aside) if aside or any(rows) else 0

    def _instance(self, value: Any) -> Written:
        kind: Any = type(value)
        if self._scope is Scope.OWN and is_from_library(kind):
            with self._within(Scope.REDACTED):
                return self._instance(value)
        if base := custom.registered_base(kind):
            return self._encoded(value, custom.registered[base], self._class(base))
        if name := custom.built_in_name(kind):
            return self._encoded(value, custom.BUILT_IN[name], name)
        if kind is set or kind is frozenset:
            items = sorted(map(self.write, value), key=lambda item: msgspec.json.encode(item[0]))
            rows = tuple(row for _, row in items)
            return [data for data, _ in items], self.row("set", rows if any(rows) else (0,), kind is set)
        if isinstance(value, Enum):
            data, row = self.write(value.value)
            is_known = isinstance(value, Flag) or kind.__members__.get(value.name) is value
            return data, self.row("enum", self._class(kind), row, *(() if is_known else (value.name,)))
        if objects.declared(kind) is None:
            return self._undeclared(value)
        omissions = self.omissions
        try:
            written = self._object(value)
        except InvalidValue as error:
            if error.reason == CIRCULAR or not (validated := self.validated(value, kind)):
                raise
            return validated
        return (self.omissions > omissions and self.validated(value, kind)) or written

    def _encoded(self, value: Any, codec: custom.Codec, name: str | int) -> Written:
        try:
            shown, *details = codec.encode(value)
        except RecursionError:
            raise
        except Exception as error:  # a user's codec can raise anything
            raise InvalidValue(f"{type(error).__name__}: {error}. {_advice(value)}") from error
        data, row = self.write(shown)
        return data, self.row("codec", name, row, self._aside(self.write(details)) if details else 0)

    def validated(self, value: Any, hint: Any) -> Written | None:
        """Write a value that only its own constructor can rebuild. Return None if that would change it.

        Examples are a model with a serializer for a foreign type, and a dataclass that creates a lock.
        """
        if self._scope is Scope.OWN and any(is_from_library(type(part)) for part in objects.within(value)):
            with self._within(Scope.REDACTED):
                return self.validated(value, hint)
        with suppress(InvalidValue, NameError):
            plain = values.round_trip(value, shape_of(hint))[0]
            data, row = self.write(plain)
            if data == plain:
                number = self._class(hint) if hint is type(value) else 0
                return data, self.row(
                    "validated", number, row, *map(self._unvalidated, objects.within(value))
                )
        return None

    def _unvalidated(self, value: Any) -> tuple[Any, ...]:
        """Return what validation does not restore: an object's explicit fields and other attributes."""
        kind: Any = type(value)
        attributes = []
        for name, item in objects.state_of(value).items():
            if not objects.is_model(kind) and name not in (objects.declared(kind) or ()):
                omissions = self.omissions
                row = self._attribute(value, name, item)
                attributes += [(name, row)] if omissions == self.omissions else []
        return tuple(sorted(getattr(value, "__pydantic_fields_set__", ()))), *attributes

    def _undeclared(self, value: Any) -> Written:
        """Write an object whose class declares no fields, such as a subclass of `str` or `dict`."""
        kind = type(value)
        if written := self.validated(value, kind):
            return written
        if base := next((base for base in BASES if isinstance(value, base)), None):
            data, row = self.write(BASES[base](value))
            has_state = getattr(value, "__dict__", None) or getattr(kind, "__slots__", None)
            with suppress(TypeError):  # an extension type, such as `time.struct_time`
                base.__new__(kind)
                if (
                    not has_state
                    and "<locals>" not in kind.__qualname__
                    and not isinstance(value, defaultdict)
                ):
                    row = self.row("subclass", self._class(kind), row)
            return data, row
        if isinstance(value, Mapping):
            return self.write(dict(value))
        raise InvalidValue(_advice(value))

    def _object(self, value: Any) -> Written:
        """Write a dataclass, struct, model or named tuple."""
        kind: Any = type(value)
        fields = objects.declared(kind) or {}
        state = objects.state_of(value)
        extra = getattr(value, "__pydantic_extra__", None) or {}
        names = [
            name for name in state if name in fields and fields[name].key and state[name] is not msgspec.UNSET
        ]
        members = [*((name, state.pop(name)) for name in names), *extra.items()]
        if self._scope is Scope.REDACTED and any(is_credential(*member) for member in members):
            self._count_redactions(1)
            raise InvalidValue("contains a credential")
        items, rows = self._items(members)
        keys = [*(fields[name].key for name in names), *extra]
        config = getattr(kind, "__struct_config__", None)
        if config and config.tag is not None:
            keys = [config.tag_field, *keys]
            items = [config.tag, *items]
        is_root = getattr(kind, "__pydantic_root_model__", False)
        is_array = isinstance(value, tuple) or (config and config.array_like)
        explicit = getattr(value, "__pydantic_fields_set__", names)
        if is_root:
            data = items[0]
        elif is_array:
            data = items
        else:
            data = _keyed(keys, items)
        return data, self.row(
            "object",
            self._class(kind),
            rows,
            None if names == list(fields) else tuple(names),
            tuple(extra),
            None if set(explicit) == set(names) else tuple(sorted(explicit)),
            tuple((name, self._attribute(value, name, item)) for name, item in state.items()),
            is_root,
        )

    def _attribute(self, owner: object, name: str, value: Any) -> int:
        """Write a private attribute aside. Return 0 if it is left out, as a client or a library's key is.

        An attribute of the application's own class is redacted only if that loses nothing, because the
        constructor sets it again, for example from the environment.
        """
        if self._scope is not Scope.PUBLIC:
            return self._private(name, value)  # catching errors at each level would take exponential time
        omissions = self.omissions
        redactions = self._redactions
        row = self._private_or_omitted(name, value, Scope.REDACTED)
        if self._redactions == redactions or is_from_library(type(owner)) or _is_recreated(owner, name):
            return row
        self.omissions = omissions
        return self._private_or_omitted(name, value, Scope.OWN)

    def _private_or_omitted(self, name: str, value: Any, scope: Scope) -> int:
        with suppress(InvalidValue, RecursionError), self._within(scope):
            return self._private(name, value)
        self.omissions += 1
        return 0

    def _private(self, name: str, value: Any) -> int:
        if self._scope is Scope.REDACTED and is_credential(f"_{name}", value):
            self._count_redactions(1)
            return 0
        return self._aside(self.write(value))

    def _count_redactions(self, count: int) -> None:
        self.omissions += count
        self._redactions += count

    @contextmanager
    def _within(self, scope: Scope) -> Iterator[None]:
        outer, self._scope = self._scope, scope
        try:
            yield
        finally:
            self._scope = outer


def _is_recreated(owner: object, name: str) -> bool:
    """Return True if building an object from its fields gives an attribute the value that it has now."""
    with suppress(Exception):  # a comparison can raise anything
        copy = values.round_trip(owner, shape_of(type(owner)))[1]
        return bool(getattr(copy, name) == getattr(owner, name))
    return False


def _keyed(keys: list[Any], items: list[Any]) -> dict[str, Any]:
    """Return a JSON object with one member for each item, even if keys such as 1 and "1" look the same."""
    members: dict[str, Any] = {}
    for key, item in zip(keys, items, strict=True):
        text = key if type(key) is str else json.dumps(key)
        while text in members:
            text += "'"
        members[text] = item
    return members


def _advice(value: Any) -> str:
    """Explain why a value cannot be stored, and what to return instead."""
    name = type(value).__name__
    if name == "Handle" and type(value).__module__.startswith("tessera.durable."):
        return (
            "a task handle cannot be stored. Return its task_id, or use context.enqueue(task, ...) instead "
            f"of enqueuing in a step. Task {value.task_id} is already enqueued: unless you chose that id, "
            "cancel it before you retry, to avoid a duplicate"
        )
    if hasattr(value, "get_secret_value"):
        return f"cannot store a secret ({name}). Load it where it is used, for example from the environment"
    if is_raw_response(value):
        return (
            f"{name} is a raw HTTP response and cannot be stored. Call `with_raw_response` in a function "
            'that returns `raw.parse()` and the headers that you need. See "Read response headers" in '
            "docs/guides/steps.md"
        )
    if isinstance(value, Iterator | AsyncIterable) or "Stream" in name:
        return f"{name} is a stream and cannot be stored. Read it inside the function, and return its content"
    if inspect.isroutine(value) or isinstance(value, type | partial):
        return (
            "a function or class cannot be stored. Return a name for it, or for the agent or tool that holds "
            "it, and look that up outside the step"
        )
    if hasattr(type(value), "__mapper__") or hasattr(type(value), "refresh_from_db"):  # SQLAlchemy, Django
        return (
            f"{name} is a database row and cannot be stored. Return its primary key or the columns that you "
            "need, and load the row in the step that uses it"
        )
    advice = f"{name} cannot be stored as JSON. Return the data that you need from it, such as a dict"
    if type(value).__module__ != "builtins":
        advice += f", or call tessera.durable.register_codec({name}, encode, decode)"
    return f"{advice}. Create clients and agents outside steps"
