"""Describe a step's inputs for people: as JSON, shortened to a size limit, and without secrets.

The description is stored with the step. If a replay finds that the inputs have changed, `both_values`
compares two descriptions for the error message.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from itertools import islice, takewhile, zip_longest
from operator import call, eq
from pathlib import PurePath
from types import FunctionType
from typing import Any, Final
from uuid import UUID

import msgspec

from tessera.core.limits import STEP_INPUT_CHARS_MAX
from tessera.core.redaction import MARGIN_CHARS, MARK, Redactor, excerpt, for_process
from tessera.core.secret_names import holds_secret

# The characters of each text and the items of each container to keep. Each is tried until the whole fits.
_SIZES: Final = ((STEP_INPUT_CHARS_MAX, 200), (4_000, 40), (1_000, 12), (200, 6), (40, 2))
_COLLECTIONS: Final = (list, tuple, set, frozenset)
_DEPTH_MAX: Final = 8
_VALUE_CHARS: Final = 80  # of a value in an error message
AS_TEXT: Final = (date, time, timedelta, Decimal, UUID, PurePath, Enum)  # all are immutable


class _TooLarge(Exception):
    """The description exceeds the size limit."""


def describe(function: partial[Any], captured: Mapping[str, Any]) -> str | None:
    """Return a JSON object with a call's arguments by name, and the variables that its function captures."""
    target = getattr(function.func, "__func__", function.func)
    code = target.__code__ if isinstance(target, FunctionType) else None
    first = 0 if target is function.func else 1  # skips a bound method's `self`
    names = code.co_varnames[first : code.co_argcount] if code else ()
    labels = (*names, *(f"argument {number + 1}" for number in range(len(names), len(function.args))))
    inputs = {**captured, **dict(zip(labels, function.args, strict=False)), **function.keywords}
    for chars, items in _SIZES if inputs else ():
        with suppress(Exception):  # it is too large, or another thread is changing it, or looking at it fails
            text = msgspec.json.encode(_Shortener(chars, items).fields(inputs, 0), enc_hook=call).decode()
            if len(text) <= STEP_INPUT_CHARS_MAX:
                return text
    return '"(too large to show)"' if inputs else None


def both_values(old: str, new: str, difference: str) -> str | None:
    """Return the old and the new value of what the message `difference` is about, from two descriptions."""
    was = msgspec.json.decode(old)
    now = msgspec.json.decode(new)
    if "`" in difference and isinstance(was, dict) and isinstance(now, dict):
        was, now = (
            {name: value for name, value in inputs.items() if f"`{name}`" in difference}
            for inputs in (was, now)
        )
    return _first_difference(was, now)


def _first_difference(old: Any, new: Any, field: str = "") -> str | None:
    """Name the field in which two decoded descriptions differ, with both values. Arguments come first."""
    if isinstance(old, dict) and isinstance(new, dict):
        parts = [(old.get(key), new.get(key), f"{field}[{key!r}]" if field else key) for key in old | new]
    elif isinstance(old, list) and isinstance(new, list):
        parts = [(*pair, f"{field}[{index}]") for index, pair in enumerate(zip_longest(old, new))]
    else:
        was, now = _differing_excerpts(repr(old), repr(new))
        return None if was == now else f"{field} was {was} and is now {now}"
    for old_part, new_part, name in parts if field else reversed(parts):
        if difference := _first_difference(old_part, new_part, name):
            return difference
    return None


def _differing_excerpts(*texts: str) -> list[str]:
    """Return an excerpt of each text, around the first character at which they differ."""
    common_chars = sum(takewhile(bool, map(eq, *texts)))
    start = max(0, common_chars - _VALUE_CHARS // 2)
    end = start + _VALUE_CHARS
    return [("…" if start else "") + text[start:end] + ("…" if len(text) > end else "") for text in texts]


class _Shortener:
    """Converts a value to plain JSON. It never calls `repr`, which could reveal a secret or run for long.

    A text becomes a function that returns it, because redaction is slow and wasted if the whole does not fit.
    """

    def __init__(self, chars: int, items: int) -> None:
        self._chars = chars
        self._items = items
        self._chars_left = STEP_INPUT_CHARS_MAX
        self._redactor = for_process()

    def fields(self, named: Mapping[Any, Any], depth: int) -> dict[str, Any]:
        count = len(named) if depth == 0 else self._items
        shown = {
            self._key(name): MARK
            if isinstance(name, str) and holds_secret(name, value)
            else self._plain(value, depth + 1)
            for name, value in islice(named.items(), count)
        }
        return shown | ({"…": f"{len(named) - count:,} more"} if len(named) > count else {})

    def _key(self, name: Any) -> str:
        if type(name) is str and len(name) <= _VALUE_CHARS and name.isascii():
            self._chars_left -= len(name)
            return _redacted_key(name, self._redactor)
        return str(key() if callable(key := self._plain(name, _DEPTH_MAX)) else key)

    def _plain(self, value: Any, depth: int) -> Any:
        self._chars_left -= 2 + (min(len(value), self._chars) if isinstance(value, str) else 0)
        if self._chars_left < 0:
            raise _TooLarge
        if value is None or type(value) in (bool, int, float):
            return value
        if isinstance(value, (str, *AS_TEXT)):
            return partial(self._text, value if type(value) is str else str(value))
        if depth < _DEPTH_MAX and isinstance(value, _COLLECTIONS):
            items = value if isinstance(value, list | tuple) else list(value)
            half = self._items // 2
            if len(items) > self._items:  # the first and the last of a conversation matter most
                items = [*items[:half], f"… {len(items) - 2 * half:,} more …", *items[-half:]]
            return [self._plain(item, depth + 1) for item in items]
        if depth < _DEPTH_MAX and (named := _fields_of(value)) is not None:
            return self.fields(named, depth)
        if isinstance(value, bytes | bytearray):
            return f"<{len(value):,} bytes>"
        return f"<{value.__name__ if isinstance(value, type | FunctionType) else type(value).__name__}>"

    def _text(self, text: str) -> str:
        redactor = self._redactor
        half = self._chars // 2
        if len(text) > self._chars + MARGIN_CHARS:
            head = text[: half + MARGIN_CHARS]
            tail = text[-half - MARGIN_CHARS :]
            parts = (
                excerpt(head, redactor.spans(head), 0, half),
                excerpt(tail, redactor.spans(tail), MARGIN_CHARS, len(tail)),
            )
            text = f" … {len(text) - 2 * half:,} more characters … ".join(parts)
        elif len(text) > 5:
            text = redactor.redact(text)
        return text.encode(errors="replace").decode()


def _fields_of(value: Any) -> Mapping[Any, Any] | None:
    """Return the entries of a dict, or the visible fields of a dataclass, struct or Pydantic model."""
    if isinstance(value, dict | type):
        return value if isinstance(value, dict) else None
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    kind: Any = type(value)
    if hasattr(kind, "__dataclass_fields__"):
        return {name: getattr(value, name, None) for name in _visible_fields(kind)}
    declared = getattr(kind, "__pydantic_fields__", None)
    if declared is not None:
        return {
            name: item
            for name, item in value
            if item is not None and getattr(declared.get(name), "repr", True)
        }
    return None


@lru_cache(maxsize=1024)
def _visible_fields(kind: Any) -> list[str]:
    return [field.name for field in dataclasses.fields(kind) if field.repr]


@lru_cache(maxsize=1024)
def _redacted_key(name: str, redactor: Redactor) -> str:
    return redactor.redact(name)
