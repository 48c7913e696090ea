"""Recognise objects that are not plain data, such as clients and database rows, on a replay.

An object's *traits* are the attributes that may identify it. Its *state* is a hash of its data, which shows
whether it already has a change that a replay cannot repeat. An *outline* is a copy of a value for hashing,
and an *older* object is one that existed before the run began.
"""

from __future__ import annotations

import csv
import gc
import io
import math
import os
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from email.message import Message
from functools import cached_property, lru_cache
from itertools import islice
from operator import length_hint
from queue import SimpleQueue
from types import FunctionType
from typing import Any, Final

from tessera.core.documents.plain_json import fields_of
from tessera.durable.history.entries import Entry, Outcome, digest
from tessera.durable.inputs.objects import (
    SCALARS,
    Lifetimes,
    attributes_of,
    is_array,
    is_own_module,
    members_of,
)
from tessera.durable.inputs.snapshot import (
    READ_VALUES_MAX,
    Node,
    Snapshot,
    hash_of,
    is_simple,
    without_defaults,
)

TRAITS_PER_OBJECT_MAX: Final = 32
TRAIT_CHARS: Final = 10
ROW: Final = "row:"  # starts the hash of a database row
_BOUNDARY: Final = re.compile(r'; boundary="[^"]*"')
# Objects with these methods are clients, connections or locks, whose state is their own bookkeeping.
_RESOURCE_METHODS: Final = ("close", "aclose", "__enter__", "__aenter__", "__call__")


def traits_of(objects: dict[str, Any], lifetimes: Lifetimes) -> dict[str, Any]:
    """Return the traits of the labelled objects, under labels such as `self.name`."""
    traits: dict[str, Any] = {}
    for label, value in objects.items():
        with suppress(Exception):  # looking at an arbitrary object can raise anything
            traits |= {label + suffix: item for suffix, item in _values(value, lifetimes)}
    return traits


def hash_of_trait(value: Any, lifetimes: Lifetimes) -> str:
    """Return a short hash of a trait."""
    return short_hash(outline_of(value, lifetimes))


def outline_of(value: Any, lifetimes: Lifetimes) -> Any:
    """Return a copy of a trait for `short_hash`."""
    return value if is_simple(value) else Snapshot(value, lifetimes, is_explicit=False).outline


def short_hash(outline: Any) -> str:
    """Return a short hash of a trait's outline."""
    return hash_of(outline, _view)[:TRAIT_CHARS]


def _values(value: Any, lifetimes: Lifetimes) -> Iterator[tuple[str, Any]]:
    """Yield an object's traits, each with the suffix for its label."""
    kind = type(value)
    is_older = id(value) in lifetimes.older
    if isinstance(value, type | FunctionType):
        yield "", value.__name__
    elif is_older and id(value) in lifetimes.names:
        yield "", lifetimes.names[id(value)]
    elif (
        kind in SCALARS
        or is_array(value)
        or kind.__module__.startswith(("pathlib", "uuid", "tessera.", "unittest"))
    ):
        yield "", value
    elif isinstance(value, Sequence) and kind is not list:  # such as a database row
        yield "", list(islice(value, READ_VALUES_MAX))
    elif not (members := value if kind is dict else members_of(value)) or not isinstance(members, dict):
        yield "", value
    else:
        counts_all_members = not is_older and (
            kind is dict or is_own_module(kind.__module__, lifetimes.package)
        )
        # A number in a long-lived service may be a counter, so it counts only if nothing else is distinctive.
        others = (other for other in lifetimes.older.values() if type(other) is kind and other is not value)
        is_data = kind is dict or fields_of(value) is not None
        counts_numbers = is_data or (is_older and _texts(value) in map(_texts, others))
        items = [(str(name), item) for name, item in islice(members.items(), TRAITS_PER_OBJECT_MAX)]
        for name, item in items:
            suffix = f".#{hash_of(name)[:6]}" if isinstance(value, dict) else f".{name}"  # keys are data
            if counts_all_members or type(item) is str or (counts_numbers and type(item) in SCALARS):
                yield suffix, item
        if counts_all_members and len(members) > TRAITS_PER_OBJECT_MAX:
            yield ".#", dict(islice(members.items(), TRAITS_PER_OBJECT_MAX, None))
        if state := members.get("_sa_instance_state"):  # a commit clears the columns of a SQLAlchemy row
            yield ".#key", state.identity


def _texts(value: Any) -> list[tuple[object, str | None]]:
    """Return an object's attributes, with the values of only those that are text."""
    members = islice((value if type(value) is dict else members_of(value)).items(), TRAITS_PER_OBJECT_MAX)
    return [(name, item if type(item) is str else None) for name, item in members]


def _view(node: Node) -> Any:
    return node.fields if node.defaulted is None else without_defaults(node)


# States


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
        for column in state.mapper.column_attrs:
            is_generated = any(getattr(part, "onupdate", None) is not None for part in column.columns)
            if column.key in attributes and not (column.deferred or is_generated):
                known[column.key] = _as_stored(attributes[column.key])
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
    return {
        name: outline for name, outline in outlines.items() if not isinstance(outline, Node) or outline.fields
    }


@lru_cache(maxsize=1024)
def _is_resource(kind: type, package: str) -> bool:
    """Return True for a client, connection or lock, whose state is only its own bookkeeping."""
    has_methods = any(name in vars(base) for base in kind.__mro__ for name in _RESOURCE_METHODS)
    is_internal = kind.__module__.partition(".")[0] in ("builtins", "logging", "tessera")
    return is_internal or (has_methods and not is_own_module(kind.__module__, package))


class ObjectStates:
    """The states that one task's steps have seen. Its methods take the hashes of `state_of`.

    Each step records the states in which it leaves objects, with the *origin* of each: the object's state
    before any step changed it. A row that a replay reads again is then recognised as the one that the first
    step received. Only salted hashes of states are stored.
    """

    def __init__(self, lifetimes: Lifetimes) -> None:
        self._lifetimes = lifetimes
        self._salt = ""
        self._origins: dict[str, str] = {}
        self._left_at: dict[str, int] = {}  # the position of the last entry that has each state
        self._rows: dict[int, tuple[object, str]] = {}  # with their states at the last step, by id
        self._large: dict[int, tuple[object, str, str]] = {}  # with their first and latest hashes, by id

    def load(self, entries: Iterable[Entry], salt: str) -> None:
        """Learn the states in a history."""
        self._salt = salt
        for entry in entries:
            if isinstance(entry.event, Outcome) and entry.event.origins:
                for state, origin in entry.event.origins.items():
                    self._origins.setdefault(state, origin)
                    self._left_at[state] = entry.index

    def stored(self, state: str) -> str:
        """Return the form in which a state is recorded."""
        prefix = ROW if state.startswith(ROW) else ""
        return prefix + digest(self._salt, state)[:TRAIT_CHARS]

    def origin(self, state: str) -> str:
        """Return the recorded form of an object's first state."""
        stored = self.stored(state)
        return self._origins.get(stored, stored)

    def note(self, value: object, before: str, after: str) -> dict[str, str]:
        """Note an object's states around a step. Return the origins to record."""
        first = before
        if before.startswith(ROW):  # the function may have assigned what the step saves
            _, first = self._rows.get(id(value), (value, before))
            self._rows[id(value)] = value, after
        if first == before == after:
            return {}
        origin = self.origin(first)
        return {state: self._origins.setdefault(state, origin) for state in map(self.stored, (before, after))}

    def have_reached(self, states: Iterable[str], recorded: Collection[str], index: int) -> bool:
        """Return True if objects have the states that the entry at `index` has recorded, or later ones."""
        now = set(map(self.stored, states))
        # Unlike a row, a buffer that has its first state again looks like a new one.
        later = [state for state in now if state.startswith(ROW) or self._origins.get(state) != state]
        origins = {self._origins[state] for state in later if self._left_at.get(state, -1) > index}
        return all(state in now or self._origins.get(state) in origins for state in recorded)

    def first_hash(self, snapshot: Snapshot) -> str | None:
        """Return the hash that a value had at its first step, if it is too large to copy for every step."""
        value = snapshot.value
        if snapshot.is_complete or id(value) in self._lifetimes.all_older:
            return None
        if id(value) not in self._large:
            hashed = self.hash_of_large(value)
            self._large[id(value)] = value, hashed, hashed
        return self._large[id(value)][1]

    def new_hash(self, snapshot: Snapshot) -> str | None:
        """Return the hash of such a value if it has changed since the last step."""
        if (first := self.first_hash(snapshot)) is None:
            return None
        value, _, latest = self._large[id(snapshot.value)]
        hashed = self.hash_of_large(value)
        self._large[id(value)] = value, first, hashed
        return None if hashed == latest else hashed

    def hash_of_large(self, value: object) -> str:
        """Return a hash of everything in a value."""
        whole = Snapshot(value, self._lifetimes, is_explicit=False, may_skim=False, budget=math.inf)
        return short_hash([whole.outline, [state_of(each, self._lifetimes) for each in whole.unread]])
