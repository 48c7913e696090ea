"""Apply a layout to the arguments that a worker has decoded and validated.

The JSON is authoritative: an operator may have edited it since, and the layout may be forged. So a node never
changes what a value encodes to, and is skipped where it does not fit. Nothing is changed in place.
"""

from __future__ import annotations

from collections import defaultdict, deque
from copy import copy
from datetime import datetime, time, timezone, tzinfo
from enum import Enum
from functools import lru_cache
from itertools import cycle
from typing import Any, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.arguments import layout
from tessera.durable.arguments.layout import EXACT, Node

_decode: Final = msgspec.json.Decoder(list[Node]).decode


def restored(arguments: dict[str, Any], text: str) -> dict[str, Any]:
    """Return the arguments as their caller had them, given the layout's `text`.

    Raises:
        InvalidValue: The layout is not valid, or names a time zone that this machine lacks.
    """
    try:
        nodes = _decode(text)
        return _Reader(nodes).members(arguments, nodes[-1].members)
    except (msgspec.MsgspecError, IndexError, RecursionError):
        raise InvalidValue("not written by this version of Tessera").inside("layout") from None


class _Reader:
    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = nodes

    def members(self, members: dict[str, Any], positions: dict[str, int]) -> dict[str, Any]:
        """Apply each node to the member with its name."""
        return {name: self._value(item, positions.get(name, EXACT)) for name, item in members.items()}

    def _value(self, value: Any, position: int) -> Any:
        if position == EXACT:
            return value
        node = self._nodes[position - 1]
        kind = type(value)
        if kind is dict and not (node.kind or node.members or node.keys):  # such as each row of a table
            ordered = dict.fromkeys(node.order) | value
            if len(ordered) == len(value):
                return ordered
        if isinstance(value, Enum):
            return value
        if kind is int or kind is float:
            return _number(value, node)
        if kind is bytes or kind is bytearray:
            return layout.BINARIES.get(node.kind or "", kind)(value)
        if isinstance(value, datetime | time):
            return _time(value, node)
        if (fields := layout.record_fields(value)) is not None:
            return self._record(value, fields, node)
        if isinstance(value, dict):
            return self._mapping(value, node)
        if isinstance(value, list | tuple | deque):
            return _sequence(value, self._items(value, node), node)
        if isinstance(value, set | frozenset):
            build = layout.SETS.get(node.kind or "", kind)
            return build(_if_distinct(self._items(layout.set_order(value), node), value))
        return value

    def _items(self, items: Any, node: Node) -> list[Any]:
        return list(map(self._value, items, cycle(node.items))) if node.items else list(items)

    def _mapping(self, value: dict[Any, Any], node: Node) -> dict[Any, Any]:
        keys = {layout.key_name(key): key for key in value}
        names = [name for name in dict.fromkeys((*node.order, *keys)) if name in keys]
        new_keys = [keys[name] for name in names]
        if node.keys:
            changed = [self._value(keys[name], node.keys.get(name, EXACT)) for name in names]
            new_keys = _if_distinct(changed, new_keys)
        result = _empty_mapping(value, node)
        for name, key in zip(names, new_keys, strict=True):
            result[key] = self._value(value[keys[name]], node.members.get(name, EXACT))
        return result

    def _record(self, value: Any, fields: dict[str, Any], node: Node) -> Any:
        result = copy(value)
        assign: Any = (
            msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
        )
        for name in node.members.keys() & fields.keys():
            assign(result, name, self._value(fields[name], node.members[name]))
        set_names: set[str] = getattr(result, "__pydantic_fields_set__", set())
        for name in node.unset.keys() & set_names:
            if node.unset[name] == layout.checksum(getattr(value, name)):
                set_names.discard(name)
        return result


def _if_distinct(items: list[Any], fallback: Any) -> Any:
    """Return `items` if they can be a set's members or a dict's keys, and otherwise `fallback`."""
    try:
        return items if len(set(items)) == len(items) else fallback
    except TypeError:
        return fallback


def _number(value: float, node: Node) -> float:
    if node.kind == layout.NEGATIVE_ZERO:
        return -0.0 if value == 0 else value
    converted: float = layout.NUMBERS.get(node.kind or "", type(value))(value)
    return converted if converted == value else value


def _sequence(value: Any, items: list[Any], node: Node) -> Any:
    if hasattr(value, "_make"):  # a named tuple
        return value._make(items)
    is_built_in = type(value) in layout.SEQUENCES.values()
    build = layout.SEQUENCES.get(node.kind or "", type(value)) if is_built_in else type(value)
    if build is deque and node.maxlen is not None and len(items) <= node.maxlen:
        return deque(items, node.maxlen)
    return build(items)


def _empty_mapping(value: dict[Any, Any], node: Node) -> dict[Any, Any]:
    is_built_in = type(value) in layout.MAPPINGS.values()
    build = layout.MAPPINGS.get(node.kind or "") if is_built_in else None
    if build is defaultdict:
        return defaultdict(layout.FACTORIES.get(node.factory or ""))
    if build is not None:
        return build()
    if type(value) is dict:
        return {}
    emptied = copy(value)
    emptied.clear()
    return emptied


def _time(value: datetime | time, node: Node) -> datetime | time:
    zone: tzinfo | None = value.tzinfo
    offset = value.utcoffset()
    if node.zone is not None:
        zone = _zone(node.zone)
    elif node.offset_name is not None and offset is not None:
        zone = timezone(offset)
        if zone.tzname(None) != node.offset_name:
            zone = timezone(offset, node.offset_name)
    zoned = value.replace(tzinfo=zone, fold=int(node.fold == 1))
    if zoned.utcoffset() == offset:
        return zoned
    # The time was edited, or the zone's rules have changed. The stored instant counts.
    return value.astimezone(zone) if isinstance(value, datetime) and offset is not None else value


@lru_cache(maxsize=1024)
def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise InvalidValue(
            f"the worker does not know the time zone {name[:64]!r}. Upgrade its tzdata package"
        ) from None
