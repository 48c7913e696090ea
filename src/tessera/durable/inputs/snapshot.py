"""Capture a value as it is now, to hash it and to find out later what has changed in it.

The value's *outline* is a copy for hashing, in which each object is a `Node`. A *view* selects what counts of
each node. A replay uses the hashes to check that a step has the same inputs as when it was recorded. To
*skim* a long list is to read only its new items; see `GrowingLists`.
"""

from __future__ import annotations

import dataclasses
import gc
import hashlib
import inspect
import math
import re
from collections import ChainMap, UserDict, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
from enum import Enum
from fractions import Fraction
from functools import lru_cache, partial
from operator import attrgetter
from types import CellType, MappingProxyType
from typing import Any, Final

from msgspec import Raw, msgpack

from tessera.core.documents.plain_json import InvalidValue, fields_of, plain_json
from tessera.durable.inputs.display import AS_TEXT
from tessera.durable.inputs.objects import (
    GENERATED,
    SCALARS,
    Lifetimes,
    defaults_of,
    is_array,
    is_dataclass,
    is_own_class,
    members_of,
)
from tessera.durable.stored.objects import flat_fields

# Data in explicit arguments is always read completely. This bounds everything else.
READ_VALUES_MAX: Final = 5_000
HASH_CHARS: Final = 16
SKIMMED_ITEMS_MIN: Final = 16
REMEMBERED_HASHES_MAX: Final = 32_768  # about 400 bytes each
BYTES_PER_VALUE: Final = 500  # bulk data that takes as long to hash as one value takes to visit
_PLAIN: Final = SCALARS | {dict, list, tuple}
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_encode: Final = msgpack.Encoder(order="deterministic").encode
LISTS_MAX: Final = 8
HITS_PER_MISS: Final = 8  # the first reading of a list costs more than a snapshot, so it has to pay off
_IMMUTABLE: Final = (int, float, bytes, *AS_TEXT)
_encode_text: Final = msgpack.Encoder(order="deterministic").encode  # rejects `_Same` and `_Record`
_STATE: Final = ("__dict__", "__pydantic_extra__", "__pydantic_private__")


class Node:
    """An object in an outline.

    Attributes:
        name: The name of its class.
        fields: The outlines of its fields or attributes.
        defaulted: The fields that have their default. None unless it is a dataclass, struct or model.
    """

    def __init__(self, name: str, fields: dict[str, Any], defaulted: set[str] | None = None) -> None:
        self.name = name
        self.fields = fields
        self.defaulted = defaulted


View = Callable[[Node], Any]  # selects what counts of each object


class ListOutline:
    """A long list in an outline, which is encoded only if its hash is not known.

    Attributes:
        token: A hash of its contents that, unlike the stored one, can be extended as the list grows.
        classes: See `Snapshot`.
        cost: An upper bound on how much of `READ_VALUES_MAX` a full reading would use.
        encode: Returns its encoding in a view.
    """

    def __init__(
        self, token: bytes, classes: set[tuple[str, ...]], cost: float, encode: Callable[[View], Raw]
    ) -> None:
        self.token = token
        self.classes = classes
        self.cost = cost
        self.encode = encode


# While this is set, snapshots get the outlines of long lists from it, and do not copy those lists.
skimmer: ContextVar[Callable[[list[Any], bool], ListOutline | None] | None] = ContextVar(
    "tessera_skimmer", default=None
)


def encode(outline: Any, view: Callable[[Any], Any]) -> bytes:
    """Return the bytes of an outline that are hashed."""
    return msgpack.encode(outline, enc_hook=view, order="deterministic")


def hash_of(outline: Any, view: View = lambda node: [node.name, node.fields]) -> str:
    """Return a 128-bit hash of an outline."""
    has_tokens = False

    def abridged(part: Node | ListOutline) -> Any:
        nonlocal has_tokens
        if isinstance(part, Node):
            return view(part)
        has_tokens = True
        return msgpack.Ext(0, part.token)

    hashed = hashlib.sha256(encode(outline, abridged)).hexdigest()[:32]
    if not has_tokens:
        return hashed
    known = _full_hash(hashed, view)
    if not known:
        encoded = encode(outline, lambda part: view(part) if isinstance(part, Node) else part.encode(view))
        known.append(hash_of(Raw(encoded)))
    return known[0]


@lru_cache(maxsize=REMEMBERED_HASHES_MAX)
def _full_hash(abridged_hash: str, view: View) -> list[str]:
    """Return the list that holds an outline's hash once it is known. Only the contents determine the key."""
    return []


def name_of(function: object) -> str:
    """Return the name of a function, or of a callable object's class."""
    name = getattr(function, "__name__", None)
    return name if isinstance(name, str) else type(function).__name__


def is_simple(value: Any) -> bool:
    """Return True for the most common values that are their own outline."""
    kind = type(value)
    if kind is str:
        return value.isascii() or not _SURROGATE.search(value)
    return value.bit_length() < 64 if kind is int else kind in SCALARS


class Snapshot:
    """The state of a value at one moment.

    Attributes:
        outline: A copy for `hash_of`, which is the same in every process.
        before: A shallow copy of each container and object in the value, by id.
        plain: For each part that is only lists, dicts and scalars, by id: its containers and their copies.
        classes: The name and the field names of each dataclass, struct or model in the value.
        objects: Whatever in the value is not data, such as functions and clients.
        unread: The objects of this run whose changes `before` and `plain` would not show.
        budget: What is left of `READ_VALUES_MAX`.
        is_complete: False if the value was too large to read.
        is_skimmed: True if `before` and `plain` lack a list that the `skimmer` has read.
    """

    def __init__(
        self,
        value: Any,
        lifetimes: Lifetimes | None = None,
        *,
        is_explicit: bool = True,
        may_skim: bool = True,
        budget: float | None = None,
    ) -> None:
        self.value = value
        self.is_skimmed = False
        self._is_explicit = is_explicit
        self.before: dict[int, Any] = {}
        self.plain: dict[int, tuple[list[Any], list[Any]]] = {}
        self.classes: set[tuple[str, ...]] = set()
        self.objects: list[Any] = []
        self.unread: list[Any] = []
        self._lifetimes = lifetimes
        self._skim = skimmer.get() if may_skim else None
        self._enclosing_ids: set[int] = set()
        self.budget = budget or (1 if lifetimes and id(value) in lifetimes.oversized else READ_VALUES_MAX)
        self.outline = self._read(value, is_explicit)
        self.is_complete = self.budget >= 0

    @property
    def is_mutable(self) -> bool:
        """True if the value has a container or an object that was read."""
        return bool(self.before or self.plain or self.is_skimmed)

    def with_copies(self) -> Snapshot:
        """Return a snapshot in which changes can be found: this one, or a new one if this one is skimmed."""
        return (
            Snapshot(self.value, self._lifetimes, is_explicit=self._is_explicit) if self.is_skimmed else self
        )

    def _read(self, value: Any, is_explicit: bool) -> Any:
        """Return the outline of a part of the value. Only an explicit argument is read at any cost."""
        if is_simple(value):
            return value
        is_older = self._lifetimes is not None and id(value) in self._lifetimes.older
        if id(value) in self._enclosing_ids:
            return None
        if is_explicit or (not is_older and self._spend(1, is_explicit)) or isinstance(value, Enum):
            self._enclosing_ids.add(id(value))
            try:
                return self._outline(value, is_explicit, is_older)
            except Exception:  # looking at an arbitrary object can raise anything
                self.before.pop(id(value), None)
            finally:
                self._enclosing_ids.discard(id(value))
        return self._opaque(value)

    def _spend(self, values: int, is_explicit: bool) -> bool:
        """Count some values against the budget. Return False if they exceed it."""
        self.budget -= 0 if is_explicit else values
        return is_explicit or self.budget >= 0

    def _outline(self, value: Any, is_explicit: bool, is_older: bool) -> Any:
        """Copy a container or an object, and return its outline. Histories depend on these rules."""
        kind: Any = type(value)
        is_long = kind is list and len(value) >= SKIMMED_ITEMS_MIN and self.budget > 0
        if is_long and self._skim and (skimmed := self._skim(value, is_explicit)):
            self.is_skimmed = True
            self.classes = self.classes | skimmed.classes
            self.budget -= math.ceil(skimmed.cost)
            return skimmed
        flat = flat_fields(value)
        if flat is not None:
            self.before[id(value)] = flat = dict(flat)
            return self._node(value, flat, flat)
        read = partial(self._read, is_explicit=is_explicit)
        if kind in _PLAIN and (is_explicit or self.budget) and (encoded := self._read_plain(value)):
            self._spend(len(encoded) // BYTES_PER_VALUE, is_explicit)
            return Raw(encoded)
        if isinstance(value, Enum):
            return read(value.value)
        if isinstance(value, str | int | complex | range | Fraction):
            text = value if kind in (complex, range, Fraction) else plain_json(value)
            return text if is_simple(text) else _text(text)
        if isinstance(value, partial):
            return read([value.func, value.args, value.keywords])
        if is_array(value):
            return self._read_array(value, is_explicit)
        if kind.__module__ == "numpy" and hasattr(kind, "item"):
            return read(value.item())
        is_own = self._lifetimes is None or is_own_class(kind, self._lifetimes.package)
        fields = members_of(value) if is_own and hasattr(kind, "__attrs_attrs__") else fields_of(value)
        if fields is not None:
            return self._read_record(value, fields, is_explicit)
        if isinstance(value, list | tuple | deque | bytearray | set | dict):
            value = self.before.setdefault(id(value), members_of(value))
            if not is_explicit and self.budget <= 0:  # changes to the container itself are still found
                self.budget = -1
                return None
        if isinstance(value, list):
            return list(map(read, value))
        # Iterating over another kind of mapping may read a file or a database.
        if isinstance(value, Mapping if is_explicit else dict | MappingProxyType | UserDict | ChainMap):
            self.unread += [] if isinstance(value, dict) else [value]
            if all(isinstance(key, str) for key in value):
                return {read(key): read(item) for key, item in value.items()}
            return sorted(
                ([read(key), read(item)] for key, item in value.items()), key=lambda pair: _order(pair[0])
            )
        if isinstance(value, Set):
            return sorted(map(read, value), key=_order)
        if kind is CellType or (self._lifetimes and is_own):
            return self._opaque(value) if is_older else self._read_object(value)
        with suppress(InvalidValue):
            return read(plain_json(value))
        return self._opaque(value)

    def _read_plain(self, value: Any) -> bytes | None:
        """Encode and copy nested lists and dicts of scalars, without a Python call for each item."""
        try:
            encoded = _encode(value)
        except (TypeError, ValueError, OverflowError, RecursionError):
            return None
        containers: list[Any] = []
        copies: list[Any] = []
        level = [value]
        while not (kinds := set(map(type, level))) <= SCALARS:
            if not kinds <= _PLAIN:
                return None
            level = [item for item in level if type(item) not in SCALARS] if kinds & SCALARS else level
            containers += level
            copies += map(dict.copy if kinds == {dict} else copy, level)
            level = gc.get_referents(*level)
        self.plain[id(value)] = containers, copies
        return encoded

    def _read_record(self, value: Any, fields: dict[str, Any], is_explicit: bool) -> Node:
        """Return the outline of a dataclass, struct or model."""
        self.before[id(value)] = members = members_of(value)
        if type(value).__module__.startswith("langchain_core.messages"):  # LangGraph generates their ids
            fields = {name: item for name, item in fields.items() if name != "id"}
        compared = len(self.objects)
        for name in members.keys() - fields.keys():  # other attributes can be changed, but are not compared
            self._read(members[name], False)
        if is_dataclass(value.__class__):
            del self.objects[compared:]
        return self._node(
            value, fields, {name: self._read(item, is_explicit) for name, item in fields.items()}
        )

    def _node(self, value: Any, fields: dict[str, Any], outlines: dict[str, Any]) -> Node:
        self.classes.add((type(value).__name__, *sorted(fields)))
        defaults = defaults_of(value.__class__)
        defaulted = {
            name for name in fields if name in defaults and _is_default(fields[name], defaults[name])
        }
        return Node(type(value).__name__, outlines, defaulted)

    def _read_object(self, value: Any) -> Node:
        self.objects.append(value)
        self.before[id(value)] = members = members_of(value)
        return Node(type(value).__name__, {name: self._read(item, False) for name, item in members.items()})

    def _read_array(self, value: Any, is_explicit: bool) -> Any:
        if not self._spend(math.prod(value.shape) * 8 // BYTES_PER_VALUE, is_explicit):
            return self._opaque(value)
        is_mixed = type(value).__name__ == "DataFrame" and len(set(value.dtypes)) > 1
        if is_mixed and hasattr(value, "astype"):  # a common numeric type would round large integers
            array = value.astype(object).__array__()
        else:
            array = value.__array__()
        labels = [list(map(str, getattr(value, axis, ()))) for axis in ("columns", "index")]
        items = Snapshot(array.tolist()).outline if array.dtype.hasobject else array.tobytes()
        self.before[id(value)] = hashed = hash_of([labels, array.shape, str(array.dtype), items])
        return hashed

    def _opaque(self, value: Any) -> Any:
        """Return the outline of something that is not data, which has only its name."""
        self.objects.append(value)
        if self._lifetimes and id(value) not in self._lifetimes.older and self.budget >= 0:
            self.unread.append(value)
        with suppress(Exception):  # a proxy can raise anything
            if inspect.isroutine(value):
                return {"function": name_of(value)}
            if isinstance(value, type):
                return Node("type", {"name": value.__name__})
        return Node(type(value).__name__, {})


def _text(value: object) -> str:
    return hex(value) if isinstance(value, int) else str(value).encode(errors="backslashreplace").decode()


def without_defaults(node: Node) -> Any:
    """A view for `hash_of` without class names, fields at their default, and objects that are not data."""
    omitted = node.fields if node.defaulted is None else node.defaulted
    return (
        {name: item for name, item in node.fields.items() if name not in omitted} if omitted else node.fields
    )


def with_text_replaced(outline: Any, old: str, new: str, *, only_whole: bool = False) -> Any:
    """Return a copy of an outline in which `new` replaces `old`, by default also within longer strings."""
    if isinstance(outline, Raw) and old.encode() not in bytes(outline):
        return outline
    replaced = partial(with_text_replaced, old=old, new=new, only_whole=only_whole)
    match msgpack.decode(outline) if isinstance(outline, Raw) else outline:
        case str(text):
            return text if only_whole and text != old else text.replace(old, new)
        case list(items):
            return list(map(replaced, items))
        case dict(entries):
            return {replaced(key): replaced(item) for key, item in entries.items()}
        case Node():
            return Node(outline.name, replaced(outline.fields), outline.defaulted)
    return outline


def _order(outline: Any) -> tuple[str, str]:
    """Return a sort key for the items of a set or a dict, which is the same in every process."""
    return hash_of(outline, without_defaults), hash_of(outline)


def _is_default(value: Any, default: Any) -> bool:
    if default is dataclasses.MISSING:
        return False
    with suppress(Exception):  # an array compares item by item
        return default is GENERATED or value is default or (value == default) is True
    return False


def hasher(classes: Sequence[Sequence[str]], *, only_known: bool = False) -> Callable[[Any], str]:
    """Return a hash function for outlines that allows for fields which the recorded `classes` did not have.

    Such a field is ignored if it has its default, or always with `only_known`.
    """

    def view(node: Node) -> Any:
        if node.defaulted is None or not (node.defaulted or only_known):
            return without_defaults(node)
        # Each recorded class is its name, followed by the names of its fields.
        candidates = [recorded for recorded in classes if node.fields.keys() >= {*recorded[1:]}]
        name, *fields = max(
            candidates, key=lambda recorded: (recorded[0] == node.name, len(recorded)), default=[""]
        )
        known = {field: node.fields[field] for field in fields}
        return known if only_known and name == node.name else without_defaults(node) | known

    return lambda outline: hash_of(outline, view)[:HASH_CHARS]


class GrowingLists:
    """Reads only the new items of a list that replayed steps receive again and again, such as a conversation.

    Copying, encoding and hashing the whole list for each step would take quadratic time. Instead, one `==`
    shows that the earlier items are unchanged.

    Why: docs/decisions/replay.md#long-histories
    """

    def __init__(self, lifetimes: Lifetimes) -> None:
        self._lists: deque[_List] = deque(maxlen=LISTS_MAX)
        self._lifetimes = lifetimes
        self._credit = LISTS_MAX * HITS_PER_MISS
        self.is_used = False

    def read(self, items: list[Any], is_explicit: bool) -> ListOutline | None:
        """Return the outline of a list, or None if it must be read in full."""
        with suppress(Exception):  # an item is not data, contains itself, or cannot be compared
            for known in self._lists:
                if known.is_explicit == is_explicit and known.patterns == items[: len(known.patterns)]:
                    self._lists.remove(known)
                    self._credit += 1
                    break
            else:
                if self._credit < HITS_PER_MISS:
                    return None
                known = _List(is_explicit)
                self._credit -= HITS_PER_MISS
            if added := items[len(known.patterns) :]:
                known.extend(added, self._lifetimes)
            self._lists.appendleft(known)
            self.is_used = True
            return known.outline
        return None


class _List:
    """The items of one list, as they were when each was first read."""

    def __init__(self, is_explicit: bool) -> None:
        self.is_explicit = is_explicit
        self.patterns = list[Any]()
        self.outline = ListOutline(bytes(32), set(), 0, partial(self._encode, 0, 0))
        self._parts: list[tuple[Any, int]] = []  # the outline and the length of each addition
        self._encoded: defaultdict[View, list[bytes]] = defaultdict(list)

    def extend(self, items: list[Any], lifetimes: Lifetimes) -> None:
        """Add items. Raise `TypeError` unless they are only data."""
        patterns = list(map(_pattern, items))
        classes = self.outline.classes
        cost = self.outline.cost
        try:
            outline = Raw(_encode_text(patterns))
        except TypeError:
            added = Snapshot(items, lifetimes, is_explicit=self.is_explicit, may_skim=False)
            if added.objects or not added.is_complete:
                raise
            outline = added.outline
            classes = classes | added.classes
            cost += READ_VALUES_MAX - added.budget
        self.patterns += patterns
        self._parts.append((outline, len(items)))
        encoded = encode(outline, _everything)
        cost += 0 if self.is_explicit else len(items) + len(encoded) / BYTES_PER_VALUE
        token = hashlib.sha256(self.outline.token + encoded).digest()
        self.outline = ListOutline(
            token, classes, cost, partial(self._encode, len(self._parts), len(self.patterns))
        )

    def _encode(self, parts: int, length: int, view: View) -> Raw:
        encoded = self._encoded[view]
        for outline, count in self._parts[len(encoded) : parts]:
            encoded.append(encode(outline, view).removeprefix(_header(count)))
        return Raw(b"".join([_header(length), *encoded[:parts]]))


class _Same:
    """Equals only one object. Equal values, such as 1, 1.0 and True, can have different hashes."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __eq__(self, other: object) -> bool:
        return other is self._value


class _Record:
    """Equals a dataclass, struct or model with the same class and state, whatever its own `==` compares."""

    def __init__(self, value: object) -> None:
        fields = fields_of(value)
        if fields is None:
            raise TypeError
        slots = fields.keys() - getattr(value, "__dict__", ())
        self._kind = type(value)
        self._read = attrgetter(*filter(partial(hasattr, value), _STATE), *slots)
        self._state = _pattern(self._read(value))

    def __eq__(self, other: object) -> bool:
        return type(other) is self._kind and self._state == self._read(other)


def _pattern(value: Any) -> Any:
    """Return an object that equals `value` only while that is unchanged, or raise `TypeError`."""
    kind = type(value)
    if kind is str or value is None:
        return value
    if kind is dict:  # a key that is not text becomes unhashable
        return {_pattern(key): _pattern(item) for key, item in value.items()}
    if kind is list or kind is tuple:
        return kind(map(_pattern, value))
    return _Same(value) if isinstance(value, _IMMUTABLE) else _Record(value)


def _header(length: int) -> bytes:
    """Return what precedes the items of a list in MessagePack."""
    return msgpack.encode([None] * length)[:-length]


def _everything(node: Node) -> Any:
    """A view with all that other views can select. The extension type tells an object from a list."""
    return [msgpack.Ext(0, b""), node.name, node.fields, node.defaulted]
