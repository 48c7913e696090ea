"""Describe objects that are not plain data by the attributes that may identify them.

Such an object can differ between runs for harmless reasons, so its traits only serve to tell calls apart.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from types import FunctionType
from typing import Any, Final

from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.objects import CREDENTIAL, SCALARS, is_array, is_own_module, members_of
from tessera.durable.inputs.snapshot import Node, Snapshot, hash_of, is_simple, without_defaults

TRAITS_PER_OBJECT_MAX: Final = 32
TRAIT_CHARS: Final = 10
_TIMESTAMP: Final = re.compile(r"_at$|time(stamp)?$|started|created|deadline")


def traits_of(objects: dict[str, Any], lifetimes: Lifetimes) -> dict[str, str]:
    """Return a hash of each trait of the labelled objects, under a label such as `self.name`."""
    found = {}
    for label, value in objects.items():
        with suppress(Exception):  # looking at an arbitrary object can raise anything
            for suffix, item in _values(value, lifetimes):
                outline = item if is_simple(item) else Snapshot(item, lifetimes, is_explicit=False).outline
                found[label + suffix] = hash_of(outline, _view)[:TRAIT_CHARS]
    return found


def _values(value: Any, lifetimes: Lifetimes) -> Iterator[tuple[str, Any]]:
    kind, is_older = type(value), id(value) in lifetimes.older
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
    elif not (members := value if kind is dict else members_of(value)) or not isinstance(members, dict):
        yield "", list(value) if isinstance(value, tuple) else value
    else:
        is_open = not is_older and (kind is dict or is_own_module(kind.__module__, lifetimes.package))
        # A number in a long-lived object may be a counter, so it counts only if nothing else is distinctive.
        others = (each for each in lifetimes.older.values() if type(each) is kind and each is not value)
        has_twin = is_older and _texts(value) in map(_texts, others)
        items = [(str(name), item) for name, item in islice(members.items(), TRAITS_PER_OBJECT_MAX)]
        for name, item in items:
            suffix = f".#{hash_of(name)[:6]}" if isinstance(value, dict) else f".{name}"  # keys are data
            if CREDENTIAL.search(name) or _TIMESTAMP.search(name):
                continue
            if is_open or type(item) is str or (has_twin and type(item) in SCALARS):
                yield suffix, item


def _texts(value: Any) -> list[tuple[object, str | None]]:
    members = islice((value if type(value) is dict else members_of(value)).items(), TRAITS_PER_OBJECT_MAX)
    return [(name, item if type(item) is str else None) for name, item in members]


def _view(node: Node) -> Any:
    return node.fields if node.defaulted is None else without_defaults(node)
