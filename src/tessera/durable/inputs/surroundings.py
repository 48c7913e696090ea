"""Compare what a step can see besides the data in its arguments: captured variables, and objects."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from tessera.durable.inputs.library_objects import state_of
from tessera.durable.inputs.run_state import RunState
from tessera.durable.inputs.snapshot import Snapshot, hasher, with_text_replaced
from tessera.durable.inputs.traits import hash_of_trait, outline_of, short_hash, traits_of
from tessera.durable.stored.credentials import is_credential


class Surroundings:
    """A step's other inputs. Labels name inputs, or traits such as `self.id`.

    Attributes:
        captured: The outlines of this run's data in closures, default arguments and `self`.
        traits: Hashes of the attributes of objects.
        outlines: Those of the captured data and of the traits of objects.
        changed: The inputs that the step has changed.
    """

    def __init__(
        self, run: RunState, watched: dict[str, Snapshot], captured: dict[str, Any], objects: dict[str, Any]
    ) -> None:
        self.run = run
        self.captured = captured
        self.changed = set[str]()
        self._watched = watched
        self._objects = objects
        self._values = traits_of(objects, run.lifetimes)
        outlines = {label: outline_of(each, run.lifetimes) for label, each in self._values.items()}
        self.outlines = outlines | captured
        self.traits = {label: short_hash(each) for label, each in outlines.items()}
        self._states: dict[str, list[str]] = {}  # of the objects of libraries in each input
        self._library_inputs: dict[str, bool] = {}  # those that are such an object; True if it has a state
        for label, snapshot in watched.items():
            states = [state_of(each, run.lifetimes) for each in snapshot.unread]
            self._states[label] = list(filter(None, [*states, run.objects.first_hash(snapshot)]))
            if snapshot.unread and snapshot.unread[0] is snapshot.value:
                self._library_inputs[label] = states[0] is not None

    def fingerprint(self) -> tuple[dict[str, str], list[list[str]]]:
        """Return the hashes of the traits, and the origins of the objects in each input."""
        traits = {k: v for k, v in self.traits.items() if not self._library_inputs.get(_root(k))}
        return traits, list(map(self._origins, self._states))

    def check(self, classes: list[list[str]], unstable: Collection[str]) -> dict[str, Any]:
        """Return what to record. The step's changes to `unstable` inputs may be missing on a replay."""
        lifetimes = self.run.lifetimes
        now = traits_of(self._objects, lifetimes)
        changed = {k for k, v in self.traits.items() if hash_of_trait(now.get(k), lifetimes) != v}
        changed |= self.changed | (self.outlines.keys() & unstable)
        repeated = self.changed - {*unstable}
        hashes = {
            k: v for k, v in self._stored_hashes(classes).items() if k not in changed or _root(k) in repeated
        }
        objects = {
            k: short_hash(self._origins(k)) for k, v in self._states.items() if v and k not in unstable
        }
        return {"around": hashes, "changed": sorted(changed), "objects": objects, "salt": self.run.salt}

    def differences(self, check: dict[str, Any]) -> list[str]:
        """Return the recorded labels that now have other values. A renamed variable is found by its value."""
        recorded = check.get("around", check.get("traits", {}) | check.get("captured", {}))  # as in 0.4
        now = self._stored_hashes(check.get("classes", ()))
        changed = check.get("changed", ())
        former = [self._stored_hashes(check.get("classes", ()), pair) for pair in self.run.former_ids]
        equal = {k for k in now if any(each[k] == recorded.get(k) for each in (now, *former))}
        objects = self._other_objects(check)
        same_inputs = equal & self.captured.keys()
        if "objects" in check:  # a row's attributes may show what later steps have changed
            same_inputs |= {k for k, has_state in self._library_inputs.items() if has_state} - {*objects}
        renamed = [hashed for label, hashed in now.items() if label not in recorded and label not in changed]
        labels = [
            label
            for label, hashed in recorded.items()
            if (label not in equal if label in now else renamed and hashed not in renamed)
            and _root(label) not in same_inputs
            and not self._is_exempt(label, check)
        ]
        return labels + [label for label in objects if label not in map(_root, labels)]

    def may_be_older(self, root: str, check: dict[str, Any]) -> bool:
        """Return True if what a step changed in an input is not in its original state on this replay."""
        if "around" not in check:
            return True
        labels = [each for each in check["changed"] if each.startswith(f"{root}.")] or [root]
        now = self._stored_hashes(check["classes"])
        return any(now.get(each) != check["around"].get(each) for each in labels)

    def _is_exempt(self, label: str, check: dict[str, Any]) -> bool:
        """Return True for a client's credential or private attribute, and for state that steps change."""
        root, _, attribute = label.partition(".")
        has_state = self._library_inputs.get(root)
        if has_state is False:
            return attribute.startswith("_") or is_credential(attribute, self._values.get(label))
        if label not in check.get("changed", ()) and attribute not in self.run.changed_attributes:
            return False
        return (bool(has_state) and "objects" not in check) or self._is_long_lived(label)

    def _other_objects(self, check: dict[str, Any]) -> list[str]:
        """Return the inputs in which a library's object is not the recorded one, nor a later state of it."""
        recorded = check.get("objects", {})
        found = [k for k in recorded if self._states.get(k) and recorded[k] != short_hash(self._origins(k))]
        # Until 0.8, the state itself was recorded. It is still the same for an object without attributes.
        for label, (_, hashed) in check.get("states", {}).items():
            is_comparable = self._library_inputs.get(label) and label in self.traits
            if is_comparable and hashed != self.run.salted(short_hash(self._states[label])):
                found.append(label)
        return [label for label in found if not self._is_long_lived(label)]

    def _origins(self, label: str) -> list[str]:
        return sorted(map(self.run.objects.origin, self._states[label]))

    def _is_long_lived(self, label: str) -> bool:
        """Return True if the object that holds a trait, or the cell of a variable, outlives the run."""
        snapshot = self._watched.get(f"*{label}") or self._watched.get(_root(label))
        return snapshot is not None and id(snapshot.value) in self.run.lifetimes.all_older

    def _stored_hashes(self, classes: list[list[str]], ids: tuple[str, str] | None = None) -> dict[str, str]:
        """Return the hashes by label, as they are stored. `ids` is one of the run's `former_ids`."""
        hashed = hasher(classes, only_known=True)
        traits = self.traits
        captured = self.captured
        if ids:
            traits = {label: short_hash(with_text_replaced(self.outlines[label], *ids)) for label in traits}
            captured = with_text_replaced(captured, *ids)
        hashes = traits | dict(zip(self.captured, map(hashed, captured.values()), strict=False))
        return {label: self.run.salted(each) for label, each in hashes.items()}


def _root(label: str) -> str:
    return label.partition(".")[0]
