"""Identify the item for which a call with a key is made, so that a random key is not taken for a new item."""

from __future__ import annotations

from collections.abc import Iterable
from types import FrameType, SimpleNamespace
from typing import Any

from tessera.durable.history.branches import outline
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.snapshot import Snapshot
from tessera.durable.inputs.traits import outline_of, short_hash, traits_of
from tessera.durable.running import control_flow


def _hash_of_items(frames: list[FrameType], lifetimes: Lifetimes) -> str:
    """Return a hash of the variables of the `for` loops in the application's `frames`, innermost first.

    A concurrent branch counts as a loop over its arguments. Recorded histories fix what is hashed.
    """
    items: list[Any] = []
    identifying: list[Any] = []
    # Without the task function on the stack, the outermost frame is that of a concurrent branch.
    if frames and all(frame.f_code is not lifetimes.code for frame in frames):
        branch = frames[-1]
        items += map(branch.f_locals.get, control_flow.read_code(branch.f_code).parameters)
        identifying += _traits(outline(branch)[1:], lifetimes)
    for frame in reversed(frames):
        for variables in control_flow.read_code(frame.f_code).loops(frame.f_lasti):
            values = list(map(frame.f_locals.get, variables))
            items += values
            identifying += _traits(values, lifetimes)
    items = [each for each in items if id(each) not in lifetimes.variables]
    items = [vars(each) if type(each) is SimpleNamespace else each for each in items]
    data = [Snapshot(each, is_explicit=False).outline for each in items]
    return short_hash([list(map(short_hash, identifying)), data, _traits(items, lifetimes)])


def _traits(values: Iterable[Any], lifetimes: Lifetimes) -> list[Any]:
    traits = traits_of({str(number): each for number, each in enumerate(values)}, lifetimes)
    return [outline_of(traits[label], lifetimes) for label in sorted(traits)]
