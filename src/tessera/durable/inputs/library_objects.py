"""Summarise the state of a library's object, such as a database row, which a replay cannot restore."""

from __future__ import annotations

import csv
import gc
import io
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from email.message import Message
from functools import cached_property, lru_cache
from operator import length_hint
from queue import SimpleQueue
from typing import Any, Final

from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.objects import attributes_of, is_own_module
from tessera.durable.inputs.snapshot import Node
from tessera.durable.inputs.traits import outline_of, short_hash

ROW: Final = "row:"  # starts the hash of a database row
_BOUNDARY: Final = re.compile(r'; boundary="[^"]*"')
# Objects with these methods are clients, connections or locks, whose state is their own bookkeeping.
_RESOURCE_METHODS: Final = ("close", "aclose", "__enter__", "__aenter__", "__call__")


def state_of(value: Any, lifetimes: Lifetimes) -> str | None:
    """Return a hash of an object's data, or None if it shows none, as a client does."""
    kind: Any = type(value)
    with suppress(Exception):  # looking at an arbitrary object can raise anything
        if (columns := columns_of(value)) is not None:
            return ROW + short_hash([kind.__name__, _data(columns, lifetimes)])
        if (state := _state(value)) is not None:
            return short_hash(outline_of(state, lifetimes))
        if not _is_resource(kind, lifetimes.package):
            attributes = _without_caches(value)
            data = _data(attributes, lifetimes) if attributes else outline_of(value.__getstate__(), lifetimes)
            return short_hash(data) if data else None
    return None


def columns_of(value: Any) -> dict[str, Any] | None:
    """Return the values of a row of Django or SQLAlchemy as a query would, or None for any other object."""
    attributes = attributes_of(value)
    if state := attributes.get("_sa_instance_state"):
        # A commit clears the columns, so their last known values are kept. Others are set by the database.
        known = state.info.setdefault("tessera.columns", {})
        for each in state.mapper.column_attrs:
            is_generated = any(getattr(part, "onupdate", None) is not None for part in each.columns)
            if each.key in attributes and not (each.deferred or is_generated):
                known[each.key] = _as_stored(attributes[each.key])
        return {"": state.identity, **known}
    if type(attributes.get("_state")).__module__.startswith("django."):
        return {name: _as_stored(item) for name, item in _without_caches(value).items() if name[0] != "_"}
    return None


def _as_stored(value: Any) -> Any:
    """Return one form for the values that a database does not distinguish, such as 10 and 10.00."""
    if isinstance(value, float | Decimal):
        return int(value) if float(value).is_integer() else float(value)
    if isinstance(value, datetime) and value.tzinfo:
        return value.astimezone(UTC).replace(tzinfo=None)
    return value.name if type(value).__name__.endswith("FieldFile") else value


def _state(value: Any) -> object:
    """Return the state of a stream, message, queue or iterator, which has it elsewhere than in attributes."""
    match value:
        case io.StringIO() | io.BytesIO():
            return value.getvalue()
        case io.IOBase():  # opening it again empties it
            return value.tell() if "w" in getattr(value, "mode", "") else None
        case csv.DictWriter():
            return _state(value.writer)
        case Message():  # sending it chooses the boundaries between its parts
            parts = [(each.items(), each.is_multipart() or each.get_payload()) for each in value.walk()]
            return _BOUNDARY.sub("", repr(parts))
        case SimpleQueue():
            return value.qsize()
        case os.PathLike():
            return os.fspath(value)
        case Iterator():
            return length_hint(value), dict(value.gi_frame.f_locals) if hasattr(value, "gi_frame") else None
    if type(value).__module__ == "_csv":
        return [_state(each.__self__) for each in gc.get_referents(value) if hasattr(each, "__self__")]
    return None


def _without_caches(value: Any) -> dict[str, Any]:
    return {
        name: item
        for name, item in attributes_of(value).items()
        if type(getattr(type(value), name, None)) is not cached_property and not name.endswith("cache")
    }


def _data(attributes: dict[str, Any], lifetimes: Lifetimes) -> dict[str, Any]:
    """Return the outlines of the attributes that hold data. Objects are often created on first use."""
    outlines = {name: outline_of(item, lifetimes) for name, item in attributes.items() if item is not None}
    return {name: each for name, each in outlines.items() if not isinstance(each, Node) or each.fields}


@lru_cache(maxsize=1024)
def _is_resource(kind: type, package: str) -> bool:
    has_methods = any(name in vars(base) for base in kind.__mro__ for name in _RESOURCE_METHODS)
    is_internal = kind.__module__.partition(".")[0] in ("builtins", "logging", "tessera")
    return is_internal or (has_methods and not is_own_module(kind.__module__, package))
