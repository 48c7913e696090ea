"""Read data that may be missing or have another shape, such as a part of a task's input or checkpoint."""

from __future__ import annotations

from pathlib import Path
from typing import Any, TypeVar

import msgspec

T = TypeVar("T")


def decode(document: bytes | str | None, kind: type[T]) -> T | None:
    """Decode a JSON document. Return None if it is missing or has another shape."""
    try:
        return msgspec.json.decode(document or "", type=kind)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


def read(file: Path, kind: type[T]) -> T | None:
    """Decode a JSON file. Return None if it cannot be read or has another shape."""
    try:
        return decode(file.read_bytes(), kind)
    except OSError:
        return None


def convert(value: Any, kind: type[T], *, key: str | None = None) -> T | None:
    """Convert decoded JSON, or its field `key`. Return None if that is missing or has another shape."""
    try:
        return msgspec.convert(value if key is None else value[key], kind)
    except (KeyError, TypeError, msgspec.ValidationError):
        return None
