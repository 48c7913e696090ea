"""Find out which repetition of a piece of code is calling a step."""

from __future__ import annotations

from collections.abc import Iterable
from types import FrameType, FunctionType, SimpleNamespace
from typing import Any, Final

from tessera.durable.history.branches import outline
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.objects import SCALARS, attributes_of
from tessera.durable.inputs.snapshot import Snapshot, is_simple
from tessera.durable.inputs.traits import outline_of, short_hash, traits_of
from tessera.durable.running import bytecode
from tessera.durable.validation.hints import closure_of

# Labels, which cannot be those of variables.
ITEMS: Final = "the items"
CALLERS: Final = "the callers"


class Repetition:
    """The loops and helper functions around a call. A concurrent branch counts as a loop over its arguments.

    Attributes:
        items: Hashes of the loops' current items.
        arguments: Hashes of the helper functions' arguments.
        outlines: What those two were hashed from, under `ITEMS` and `CALLERS`.
        is_blind: True if one of the loops has no item, or only a number, which may stand for anything.
        counters: The variables of those loops, with "" for a loop that has none.
    """

    def __init__(self, frames: list[FrameType], lifetimes: Lifetimes, *, reads_arguments: bool) -> None:
        """Read the application's stack `frames`, innermost first."""
        self.outlines: dict[str, list[Any]] = {ITEMS: [], CALLERS: []}
        self.is_blind = False
        self._lifetimes = lifetimes
        self._outer_variables: list[tuple[str, Any]] = []
        self._assigned_in_loop: set[str] = set()
        self._whole_items: list[Any] = []
        self.counters: set[str] = set()
        helpers = [frame for frame in frames if frame.f_code is not lifetimes.code]
        for frame in reversed(frames):
            code = bytecode.read(frame.f_code)
            values = frame.f_locals
            if not self.is_blind:
                self._outer_variables += values.items()
            # Without the task function on the stack, the outermost frame is that of a concurrent branch.
            if helpers == frames and frame is frames[-1]:
                self._whole_items += map(values.get, code.parameters)
                if arguments := outline(frame)[1:]:
                    numbers = [name for name in code.parameters if type(values.get(name)) is int]
                    self._add_loop(arguments, numbers, code.assigned)
            for variables, assigned in code.loops(frame.f_lasti):
                self._whole_items += map(values.get, variables)
                self._add_loop(list(map(values.get, variables)), variables, assigned)
            if reads_arguments and frame in helpers:
                traits = self._traits(map(values.get, code.parameters))
                self.outlines[CALLERS] += [outline_of(each, lifetimes) for each in traits]
        self.items = list(map(short_hash, self.outlines[ITEMS]))
        self.arguments = list(map(short_hash, self.outlines[CALLERS]))

    def hash_of_items(self) -> str:
        """Return one hash of the current items, of any type. Recorded histories fix what `items` covers."""
        items = [each for each in self._whole_items if id(each) not in self._lifetimes.variables]
        items = [vars(each) if type(each) is SimpleNamespace else each for each in items]
        data = [Snapshot(each, is_explicit=False).outline for each in items]
        objects = [outline_of(each, self._lifetimes) for each in self._traits(items)]
        return short_hash([self.items, data, objects])

    def is_fixed(self, value: object) -> bool:
        """Return True if a value was set before the blind loop, so that all its repetitions have it."""
        if type(value) not in SCALARS and id(value) in self._lifetimes.variables:
            return True
        fixed = [each for name, each in self._outer_variables if name not in self._assigned_in_loop]
        for holder in list(fixed):
            captured = closure_of(holder) if type(holder) is FunctionType else {}
            fixed += [each for name, each in captured.items() if name not in self._assigned_in_loop]
            fixed += attributes_of(holder).values()
        # Equal scalars are often one object, which the loop may have assigned too.
        assigned = [each for name, each in self._outer_variables if name in self._assigned_in_loop]
        return id(value) in {*map(id, fixed)} - {*map(id, assigned)}

    def _traits(self, values: Iterable[Any]) -> list[Any]:
        traits = traits_of({str(number): each for number, each in enumerate(values)}, self._lifetimes)
        return [traits[label] for label in sorted(traits)]

    def _add_loop(self, items: list[Any], variables: list[str], assigned: set[str]) -> None:
        traits = self._traits(items)
        self.outlines[ITEMS] += [outline_of(each, self._lifetimes) for each in traits]
        if not any(map(can_identify, traits)):
            if not self.is_blind:  # the outermost such loop contains the others
                self.is_blind = True
                self._assigned_in_loop = assigned
            self.counters.update(variables or [""])


def can_identify(value: object) -> bool:
    """Return False for an integer, which may be a counter, and for an object whose contents are hidden."""
    if is_simple(value):
        return not isinstance(value, int | None)
    return not Snapshot(value, is_explicit=False).objects
