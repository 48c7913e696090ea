"""Tell apart calls with the same name and arguments, by the values of captured variables and objects.

Such a value can differ on a replay because it is harmless, such as a new request id, or because this is
another call, such as for another item. A difference is accepted only if no other call could be meant.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cached_property
from types import FrameType
from typing import Any, NamedTuple

from tessera.durable.inputs.library_objects import states_in
from tessera.durable.inputs.repetition import CALLERS, ITEMS, Repetition, can_identify
from tessera.durable.inputs.run_state import RunState
from tessera.durable.inputs.snapshot import Snapshot, hash_of, hasher, with_text_replaced
from tessera.durable.inputs.traits import TRAIT_CHARS, hash_of_trait, outline_of, short_hash, traits_of


class Trace(NamedTuple):
    """The parts of a call's `Surroundings` that outlast it. Its snapshots would take too much memory."""

    hashes: dict[str, str]
    owners: dict[str, object]
    arguments: list[str]
    changed: set[str]
    distinguishing: set[str]
    tolerated: set[str]


class Surroundings:
    """What a step can see besides the data in its arguments. Labels name inputs, or traits such as `self.id`.

    Attributes:
        captured: The outlines of this run's data in closures, default arguments and `self`.
        traits: Hashes of the attributes of objects, and of other state that may differ between runs.
        outlines: Those of the captured data, the traits, and the `repetition`.
        states: Hashes of the objects of libraries in each input. They help a call to find its own record, but
            may differ for harmless reasons.
        is_numbered: True if the step captures the counter of every loop that has no other item.
        changed: The inputs that the step has changed.
        distinguishing: The labels in which this run's calls with the same name, arguments and item differ.
        tolerated: The labels in which one of those calls has differed from its record.
    """

    def __init__(
        self,
        run: RunState,
        watched: dict[str, Snapshot],
        captured: dict[str, Any],
        objects: dict[str, Any],
        frames: list[FrameType],
        *,
        has_data_arguments: bool,
    ) -> None:
        self._has_data_arguments = has_data_arguments
        self.run = run
        self.captured = captured
        self._watched = watched
        self._objects = objects
        self._values = traits_of(objects, run.lifetimes)
        outlines = {label: outline_of(each, run.lifetimes) for label, each in self._values.items()}
        self.traits = {label: short_hash(each) for label, each in outlines.items()}
        self.states = {label: sorted(states_in(each, run.lifetimes)) for label, each in watched.items()}
        self._values |= {label: watched[label].value for label in captured}
        self.repetition = Repetition(frames, run.lifetimes, reads_arguments=bool(captured))
        self.outlines = outlines | captured | self.repetition.outlines
        self.is_numbered = self.repetition.counters <= captured.keys()
        self.changed = set[str]()
        self.distinguishing = set[str]()
        self.tolerated = set[str]()

    @cached_property
    def item(self) -> str:
        """The stored hash of the items of the enclosing loops."""
        return self.run.salted(hash_of(self.repetition.items)[:TRAIT_CHARS])

    @cached_property
    def _callers(self) -> str:
        return self.run.salted(hash_of(self.repetition.arguments)[:TRAIT_CHARS])

    @cached_property
    def trace(self) -> Trace:
        """What later calls of this run are compared with."""
        hashes = self.traits | {label: hash_of(each) for label, each in self.captured.items()}
        owners = {label: self._owner(label) for label in hashes}
        return Trace(
            hashes, owners, self.repetition.arguments, self.changed, self.distinguishing, self.tolerated
        )

    def distinctions(self, earlier: Trace) -> set[str]:
        """Return the labels that tell this call from an earlier one. One object's changing state does not."""
        return {
            label
            for label, hashed in self.trace.hashes.items()
            if earlier.hashes.get(label, hashed) != hashed
            and not self.run.is_clock_reading(self._values[label])
            and not (self._is_state(label, earlier.changed) and self._owner(label) is earlier.owners[label])
        }

    def join(self, first: Trace) -> None:
        """Compare this call with the run's first one that has the same name, arguments and item."""
        is_same_caller = self.repetition.arguments == first.arguments
        distinguishing = {
            k for k in self.distinctions(first) if is_same_caller or _root(k) not in self.captured
        }
        first.distinguishing.update(distinguishing)
        self.distinguishing = first.distinguishing
        self.tolerated = first.tolerated

    def ambiguous_input(self) -> str | None:
        """Return the label of an input because of which this call might get another call's result, or None.

        Such an input was allowed to differ from its record, but has turned out to tell calls apart.
        """
        ambiguous = self.distinguishing & self.tolerated
        return min(ambiguous) if ambiguous else None

    def tolerate_differences(self, check: dict[str, Any], rotated: Collection[str]) -> None:
        """Note which inputs differ from the record that is being replayed, apart from `rotated` secrets."""
        self.tolerated.update(set(self.differences(check)).difference(rotated))

    def check(self, classes: list[list[str]], unstable: Collection[str]) -> dict[str, Any]:
        """Return what to record. The step's changes to `unstable` inputs may be missing on a replay."""
        lifetimes = self.run.lifetimes
        now = traits_of(self._objects, lifetimes)
        changed = {k for k, v in self.traits.items() if hash_of_trait(now.get(k), lifetimes) != v}
        changed |= self.changed | (self._values.keys() & unstable)
        repeated = self.changed - {*unstable}
        hashes = {
            k: v for k, v in self._stored_hashes(classes).items() if k not in changed or _root(k) in repeated
        }
        return {
            "around": hashes,
            "changed": sorted(changed),
            "telling": sorted(self.distinguishing),
            "loop": self.item,
            "callers": self._callers,
            "states": {k: self._stored_state(k) for k, v in self.states.items() if v and k not in unstable},
            "salt": self.run.salt,
        }

    def differences(self, check: dict[str, Any]) -> list[str]:
        """Return the recorded labels that now have other values. A renamed variable is found by its value."""
        recorded = check.get("around", check.get("traits", {}) | check.get("captured", {}))  # as in 0.4
        now = self._stored_hashes(check.get("classes", ()))
        changed = check.get("changed", ())
        former = [self._stored_hashes(check.get("classes", ()), pair) for pair in self.run.former_ids]
        equal = {k for k in self.captured if any(each[k] == recorded.get(k) for each in (now, *former))}
        renamed = [hashed for label, hashed in now.items() if label not in recorded and label not in changed]
        return [
            label
            for label, hashed in recorded.items()
            if (now[label] != hashed if label in now else renamed and hashed not in renamed)
            and _root(label) not in equal
            and not (label in changed and id(self._owner(label)) in self.run.lifetimes.all_older)
        ]

    def mix_up(
        self,
        check: dict[str, Any],
        distinguishing: Collection[str],
        seen: Collection[tuple[str, str]],
        rotated: Collection[str],
        *,
        is_strict: bool,
    ) -> str | None:
        """Return a differing label because of which a record may belong to another call, or else None.

        Args:
            check: What was recorded.
            distinguishing: The labels in which recorded calls with this name and these arguments differ.
            seen: The labels and hashes of all calls that the same run recorded.
            rotated: The labels that match except for secrets from the environment.
            is_strict: Whether all captured data must match.
        """
        now = self._stored_hashes(check.get("classes", ()))
        for label in self.differences(check):
            value = self._values.get(label)
            if self.run.is_clock_reading(value) or label in rotated:
                continue
            belongs_to_other_call = (label, now.get(label)) in seen and can_identify(value)
            is_edited = _root(label) not in self._watched or (
                is_strict and not self._is_state(label, check.get("changed", ()))
            )
            if (
                belongs_to_other_call
                or is_edited
                or label in {*distinguishing, *self.distinguishing}
                or not self._is_same_repetition(label, check, rotated)
            ):
                return label
        return None

    def may_be_older(self, root: str, check: dict[str, Any]) -> bool:
        """Return True if what a step changed in an input is not in its original state on this replay."""
        if "around" not in check:
            return True
        labels = [each for each in check["changed"] if each.startswith(f"{root}.")] or [root]
        now = self._stored_hashes(check["classes"])
        return any(now.get(each) != check["around"].get(each) for each in labels)

    def changed_objects(self, check: dict[str, Any], differences: list[str]) -> list[str]:
        """Return the inputs without `differences` in which a library's object has another state."""
        recorded = check.get("states", {})
        labels = (recorded.keys() & self.states.keys()) - set(map(_root, differences))
        # An object that a global client has created on first use is long-lived, and left out, in later runs.
        comparable = (label for label in sorted(labels) if recorded[label][0] == len(self.states[label]))
        return [label for label in comparable if recorded[label] != self._stored_state(label)]

    def _stored_state(self, label: str) -> list[int | str]:
        """Return the number of libraries' objects in an input, and one hash of their states."""
        return [len(self.states[label]), self.run.salted(short_hash(self.states[label]))]

    def _is_same_repetition(self, label: str, check: dict[str, Any], rotated: Collection[str]) -> bool:
        """Return True if this call and the record are for the same item, although an input differs."""
        root = _root(label)
        repetition = self.repetition
        if "loop" not in check:  # version 0.4 recorded only the captured data that had to match
            return label not in check.get("captured", ()) and self.traits.get(label) not in repetition.items
        if check["loop"] != self.item and ITEMS not in rotated:
            return False
        if root in self.captured and check["callers"] != self._callers and CALLERS not in rotated:
            return False
        if not repetition.is_blind or (self._has_data_arguments and root not in self.captured):
            return True
        may_hold_items = self._watched[root].is_mutable and not self._is_state(label, check["changed"])
        return not may_hold_items and (self.is_numbered or repetition.is_fixed(self._watched[root].value))

    def _is_state(self, label: str, changed: Collection[str]) -> bool:
        """Return True for an object, or data that steps change, as opposed to data that they only read."""
        return _root(label) not in self.captured or _root(label) in changed

    def _owner(self, label: str) -> object:
        """Return the object that holds a trait, or the cell of a variable that the step assigns."""
        snapshot = self._watched.get(f"*{label}") or self._watched.get(_root(label))
        return snapshot and snapshot.value

    def _stored_hashes(self, classes: list[list[str]], ids: tuple[str, str] | None = None) -> dict[str, str]:
        """Return the hashes by label, as they are stored. `ids` is one of the run's `former_ids`."""
        hashed = hasher(classes, only_known=True)
        captured = with_text_replaced(self.captured, *ids) if ids else self.captured
        hashes = self.traits | dict(zip(self.captured, map(hashed, captured.values()), strict=False))
        return {label: self.run.salted(each) for label, each in hashes.items()}


def _root(label: str) -> str:
    return label.partition(".")[0]
