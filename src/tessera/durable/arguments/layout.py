"""The stored format of a layout: a JSON array of nodes, of which the last describes the task's whole input.

A node refers to others by their position, starting at 1. The number 0 stands for a value that JSON restores
exactly. Any key can enqueue a layout, so a node names nothing that is imported or looked up, except a zone.
"""

from __future__ import annotations

import zlib
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec import Struct

from tessera.core.documents.plain_json import InvalidValue, fields_of, plain_json

EXACT: Final = 0
EXTRA_FIELDS: Final = "__pydantic_extra__"
NUMBERS: Final[dict[str, type]] = {"int": int, "float": float}
BINARIES: Final[dict[str, type]] = {"bytes": bytes, "bytearray": bytearray}
SEQUENCES: Final[dict[str, type]] = {"list": list, "tuple": tuple, "deque": deque}
SETS: Final[dict[str, type]] = {"set": set, "frozenset": frozenset}
MAPPINGS: Final[dict[str, type]] = {
    "dict": dict,
    "ordered": OrderedDict,
    "counter": Counter,
    "default": defaultdict,
}
FACTORIES: Final[dict[str, type]] = {
    **NUMBERS,
    **SEQUENCES,
    **SETS,
    "dict": dict,
    "counter": Counter,
    "str": str,
    "bool": bool,
}
NEGATIVE_ZERO: Final = "-0"


class Node(Struct, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """How a value differs from what its JSON and its annotation give.

    Attributes:
        kind: The value's built-in type, as a key of one of this module's tables, or `NEGATIVE_ZERO`.
        items: The nodes of a sequence's items, repeated as often as needed. Sets are in `set_order`.
        members: The nodes of a record's fields or of a dict's values, by name.
        keys: The nodes of a dict's keys, by name.
        order: The names of a dict's keys.
        factory: The default of a `defaultdict`, as a key of `FACTORIES`.
        maxlen: The bound of a `deque`.
        zone: The IANA name of a time's zone.
        offset_name: The name of a time's fixed offset, such as "CET".
        fold: 1 for the second occurrence of a repeated time of day.
        unset: The fields of a Pydantic model that were not passed, each with the `checksum` of its value.
    """

    kind: str | None = None
    items: list[int] = []
    members: dict[str, int] = {}
    keys: dict[str, int] = {}
    order: list[str] = []
    factory: str | None = None
    maxlen: int | None = None
    zone: str | None = None
    offset_name: str | None = None
    fold: int = 0
    unset: dict[str, int] = {}


def key_name(key: object) -> str:
    """Return the name by which a node refers to a dict's key."""
    return key if type(key) is str else str(plain_json(key))


def set_order(items: Any) -> list[Any]:
    """Return a set's items in an order that is the same in every process."""
    return sorted(items, key=lambda item: msgspec.json.encode(plain_json(item)))


def checksum(value: object) -> int:
    """Return a number that reveals whether an operator has edited a field."""
    with suppress(InvalidValue):  # only the field's model may be able to serialize it
        if value is not None:
            return zlib.crc32(msgspec.json.encode(plain_json(value), order="deterministic"))
    return 0


def record_fields(value: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass, struct or model, or None. Extra fields count as one dict."""
    fields = fields_of(value)
    extra = getattr(value, EXTRA_FIELDS, None)
    if fields is None or not extra:
        return fields
    declared = {name: item for name, item in fields.items() if name not in extra}
    return declared | {EXTRA_FIELDS: extra}
