"""Describe objects that are not plain data by the attributes that may identify them: their traits."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from types import FunctionType
from typing import Any, Final

from tessera.core.documents.plain_json import fields_of
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.objects import SCALARS, is_array, is_own_module, members_of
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


def traits_of(objects: dict[str, Any], lifetimes: Lifetimes) -> dict[str, Any]:
    """Return the traits of the labelled objects, under labels such as `self.name`."""
    found: dict[str, Any] = {}
    for label, value in objects.items():
        with suppress(Exception):  # looking at an arbitrary object can raise anything
            found |= {label + suffix: item for suffix, item in _values(value, lifetimes)}
    return found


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
        others = (each for each in lifetimes.older.values() if type(each) is kind and each is not value)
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
    members = islice((value if type(value) is dict else members_of(value)).items(), TRAITS_PER_OBJECT_MAX)
    return [(name, item if type(item) is str else None) for name, item in members]


def _view(node: Node) -> Any:
    return node.fields if node.defaulted is None else without_defaults(node)
