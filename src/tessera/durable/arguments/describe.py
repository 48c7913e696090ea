"""Compare a call's arguments with what a worker would decode, and write the difference as a layout.

A difference that a layout cannot express raises `InvalidValue`.
"""

from __future__ import annotations

import json
import math
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping, Set
from datetime import datetime, time, timezone
from enum import Enum
from typing import Any, Final
from zoneinfo import ZoneInfo

import msgspec

from tessera.core.documents.plain_json import InvalidValue, plain_json
from tessera.durable.arguments import layout
from tessera.durable.arguments.layout import EXACT, Node
from tessera.durable.validation import values

_SIMPLE: Final = frozenset({str, int, bool, bytes, type(None)})
_IN_FLAT_ROWS: Final = _SIMPLE | {float}
_FAMILIES: Final = (layout.NUMBERS, layout.BINARIES, layout.SEQUENCES, layout.SETS, layout.MAPPINGS)
_FAMILY_AND_NAME: Final = {kind: (family, name) for family in _FAMILIES for name, kind in family.items()}
_FACTORY_NAMES: Final = {factory: name for name, factory in layout.FACTORIES.items()}
_NO_DIFFERENCE: Final = b"{}"
_CHANGED: Final = (
    "the value would reach the task changed. Check its type annotation, and any code that computes it when "
    "its class is constructed"
)


def layout_of(arguments: dict[str, Any], decoded: dict[str, Any]) -> str | None:
    """Return the layout that turns `decoded` into `arguments`, or None if they are already the same."""
    writer = _Writer()
    differing = (name for name in arguments if not values.is_same_json(arguments[name], decoded[name]))
    try:
        members = writer.members((name, arguments[name], decoded[name]) for name in differing)
    except RecursionError:
        raise InvalidValue("the data is nested too deeply for Python's recursion limit") from None
    if not members:
        return None
    text = b"[" + b",".join([*writer.positions, msgspec.json.encode(Node(members=members))]) + b"]"
    return text.decode() if text.isascii() else json.dumps(json.loads(text), separators=(",", ":"))


class _Writer:
    """Collects nodes. Equal ones, such as those of a table's rows, are stored once."""

    def __init__(self) -> None:
        self.positions: dict[bytes, int] = {}
        self._flat_rows: dict[tuple[str, ...], int] = {}  # by the keys of the row, and then those of its copy

    def members(self, pairs: Iterable[tuple[Any, Any, Any]]) -> dict[Any, int]:
        """Return the node of each `(name, value, copy)` that differs, by name."""
        nodes = {}
        for name, value, copy in pairs:
            kind = type(value)
            if kind in _SIMPLE and kind is type(copy) and value == copy:
                continue
            try:
                position = (
                    self._flat_row(value, copy) if _is_flat_row(value, copy) else self._position(value, copy)
                )
            except InvalidValue as error:
                raise error.inside(name) from None
            if position != EXACT:
                nodes[name] = position
        return nodes

    def _position(self, value: Any, copy: Any) -> int:
        text = msgspec.json.encode(self._node(value, copy))
        return EXACT if text == _NO_DIFFERENCE else self.positions.setdefault(text, len(self.positions) + 1)

    def _flat_row(self, value: dict[str, Any], copy: dict[str, Any]) -> int:
        orders = (*value, *copy)
        if orders not in self._flat_rows:
            self._flat_rows[orders] = self._position(value, copy)
        return self._flat_rows[orders]

    def _node(self, value: Any, copy: Any) -> Node:
        node = Node(kind=_kind(value, copy))
        if isinstance(value, Enum):
            _require(value is copy)
        elif isinstance(value, float):
            _require(value == copy)
            if value == 0 and math.copysign(1, value) < 0:
                node.kind = layout.NEGATIVE_ZERO
        elif isinstance(value, datetime | time):
            _describe_time(node, value, copy)
        elif (fields := layout.record_fields(value)) is not None:
            self._describe_record(node, value, copy, fields)
        elif isinstance(value, Mapping):
            self._describe_mapping(node, value, copy)
        elif isinstance(value, list | tuple | deque):
            node.items = self._items(value, copy)
            node.maxlen = getattr(value, "maxlen", None) if isinstance(value, deque) else None
        elif isinstance(value, Set):
            _require(value == copy)
            originals = {item: item for item in value}
            copies = layout.set_order(copy)
            node.items = self._items([originals[item] for item in copies], copies)
        else:
            _require(values.equals(value, copy))
        return node

    def _items(self, items: Any, copies: Any) -> list[int]:
        _require(len(items) == len(copies))
        nodes = self.members(zip(range(len(items)), items, copies, strict=True))
        if not nodes:
            return []
        listed = [nodes.get(index, EXACT) for index in range(len(items))]
        return listed[:1] if len(set(listed)) == 1 else listed

    def _describe_mapping(self, node: Node, value: Mapping[Any, Any], copy: Mapping[Any, Any]) -> None:
        _require(value.keys() == copy.keys())
        if list(value) != list(copy):
            copied_keys = {key: key for key in copy}
            node.order = [layout.key_name(copied_keys[key]) for key in value]
        if members := self.members((key, value[key], item) for key, item in copy.items()):
            node.members = {layout.key_name(key): position for key, position in members.items()}
        if {*map(type, value), *map(type, copy)} != {str}:
            original_keys = {key: key for key in value}
            keys = self.members((key, original_keys[key], key) for key in copy)
            node.keys = {layout.key_name(key): position for key, position in keys.items()}
        if type(value) is defaultdict:
            node.kind = "default"
            node.factory = _factory_name(value)
        _require(isinstance(copy, dict) or not (node.order or node.members or node.keys))

    def _describe_record(self, node: Node, value: Any, copy: Any, fields: dict[str, Any]) -> None:
        copies = layout.record_fields(copy) or {}
        _require(fields.keys() == copies.keys())
        node.members = self.members((name, item, copies[name]) for name, item in fields.items())
        if hasattr(value, "__pydantic_fields_set__"):
            unset = copy.__pydantic_fields_set__ - value.__pydantic_fields_set__
            node.unset = {name: layout.checksum(getattr(copy, name)) for name in sorted(unset)}
        else:
            self._compare_undeclared(value, copy, fields)

    def _compare_undeclared(self, value: Any, copy: Any, fields: dict[str, Any]) -> None:
        """Raise `InvalidValue` unless the copy has the same attributes outside its fields."""
        for name, item in getattr(value, "__dict__", {}).items():
            is_cached = hasattr(getattr(type(value), name, None), "__get__")
            is_private_object = name.startswith("_") and not _is_data(item)  # such as a lock
            if name in fields or is_cached or is_private_object:
                continue
            if not hasattr(copy, name) or (_is_data(item) and _differs(item, getattr(copy, name))):
                raise InvalidValue(
                    "this attribute is not a field, so the task would get another value or none. Declare it "
                    "as a field of its class"
                ).inside(name)


def _differs(value: object, copy: object) -> bool:
    try:
        return bool(_Writer().members([("", value, copy)]))
    except InvalidValue:
        return True


def _is_flat_row(value: Any, copy: Any) -> bool:
    """Return True for two dicts of scalars that can differ only in their order. Tables have thousands."""
    if type(value) is not dict or type(copy) is not dict:
        return False
    types = list(map(type, value.values()))
    if not (_IN_FLAT_ROWS.issuperset(types) and {*map(type, value), *map(type, copy)} == {str}):
        return False
    may_have_negative_zero = float in types and 0 in value.values()
    return value == copy and types == list(map(type, map(copy.get, value))) and not may_have_negative_zero


def _kind(value: object, copy: object) -> str | None:
    """Return the name of the value's built-in type if the copy has another."""
    kind = type(value)
    if kind is type(copy) or values.without_type_arguments(kind) is values.without_type_arguments(type(copy)):
        return None
    family, name = _FAMILY_AND_NAME.get(kind, ({}, ""))
    if type(copy) in family.values():
        return name
    wanted = type(copy).__name__
    if type(copy).__module__ == "builtins":
        advice = f"Pass {wanted}(...) instead, or use the exact class in the type annotation"
    else:
        advice = "Add a Literal field that distinguishes the classes of the union"
    raise InvalidValue(f"{kind.__name__} would reach the task as {wanted}. {advice}")


def _describe_time(node: Node, value: datetime | time, copy: datetime | time) -> None:
    _require(value.isoformat() == copy.isoformat())
    zone = value.tzinfo
    node.fold = value.fold
    if zone is None:
        return
    if isinstance(zone, ZoneInfo) and zone.key:
        node.zone = zone.key
    elif zone.utcoffset(None) is None:
        raise InvalidValue(
            f"the time zone, a {type(zone).__module__.partition('.')[0]} object, would reach the task as a "
            'fixed offset. Convert the time with astimezone(zoneinfo.ZoneInfo("Area/City"))'
        )
    elif value.tzname() != copy.tzname() or (type(zone) is timezone and type(copy.tzinfo) is not timezone):
        node.offset_name = value.tzname() or ""


def _factory_name(value: defaultdict[Any, Any]) -> str | None:
    factory: Any = value.default_factory
    if factory is None or factory in _FACTORY_NAMES:
        return _FACTORY_NAMES.get(factory)
    raise InvalidValue("the default of this defaultdict cannot be stored. Pass dict(...) instead")


def _is_data(value: object) -> bool:
    try:
        plain_json(value)
    except InvalidValue:
        return False
    return True


def _require(is_same: bool) -> None:
    if not is_same:
        raise InvalidValue(_CHANGED)
