"""Read only the new items of a list that replayed steps receive again and again, such as a conversation.

Copying, encoding and hashing the whole list for each step would take quadratic time. Instead, one `==` shows
that the earlier items are unchanged. Why: docs/decisions/replay.md#long-histories
"""

from __future__ import annotations

import hashlib
from collections import defaultdict, deque
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Any, Final

from msgspec import Raw, msgpack

from tessera.core.documents.plain_json import fields_of
from tessera.durable.inputs.display import AS_TEXT
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.snapshot import (
    BYTES_PER_VALUE,
    READ_VALUES_MAX,
    ListOutline,
    Node,
    Snapshot,
    View,
    encode,
)

LISTS_MAX: Final = 8
HITS_PER_MISS: Final = 8  # the first reading of a list costs more than a snapshot, so it has to pay off
_IMMUTABLE: Final = (int, float, bytes, *AS_TEXT)
_encode_text: Final = msgpack.Encoder(order="deterministic").encode  # rejects `_Same` and `_Record`
_STATE: Final = ("__dict__", "__pydantic_extra__", "__pydantic_private__")


class GrowingLists:
    """The long lists that the steps of one run have received recently."""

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
                self._credit = self._credit - HITS_PER_MISS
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
