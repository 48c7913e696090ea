"""Compare the inputs of a call with those of a recorded call, of which only hashes are known.

`Inputs` compares the data in the arguments, and `Surroundings` the captured variables and other objects. A
*label* names an input, such as "argument 1". An *outline* is a copy of a value for hashing. A *trait* is an
attribute that may identify an object that is not plain data, such as a client's URL. A `check` is the JSON
with the hashes that a recorded call has left for this comparison.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cached_property, partial
from typing import Any, Final

from tessera.durable.history.entries import Identity, digest
from tessera.durable.history.log import History, Rewrite
from tessera.durable.inputs.objects import Lifetimes, changing_globals
from tessera.durable.inputs.snapshot import (
    HASH_CHARS,
    Snapshot,
    hash_of,
    hasher,
    with_text_replaced,
    without_defaults,
)
from tessera.durable.inputs.traits import (
    ObjectStates,
    hash_of_trait,
    outline_of,
    short_hash,
    state_of,
    traits_of,
)
from tessera.durable.stored.credentials import Secrets, is_credential

ARGUMENTS: Final = "the arguments"  # a label for all of them together
FUNCTION: Final = "the function"


class Inputs:
    """The inputs of one call, as they were when it was made.

    Attributes:
        digest: A hash of the function's name and the data in the arguments. It leaves out fields that have
            their default or a default factory, so calls with different inputs can have the same digest.
        surroundings: What a step can see besides the data in its arguments, if anything.
        watched: Everything that the step might change, including arguments, by label.
        variables: For each argument that is a global variable, "=" and the name of that variable.
    """

    def __init__(
        self,
        arguments: dict[str, Any],
        watched: dict[str, Snapshot],
        surroundings: Surroundings | None = None,
        variables: Mapping[str, str] = {},
    ) -> None:
        self._arguments = arguments
        self.watched = watched
        self.surroundings = surroundings
        self.variables = variables
        self._classes = sorted({names for each in watched.values() for names in each.classes})
        self.digest = hash_of(arguments, without_defaults)

    @classmethod
    def of_data(cls, value: object) -> Inputs:
        """Return the inputs of a call that takes only data, such as a child's arguments or a question."""
        snapshot = Snapshot(value)
        return cls({"the input": snapshot.outline}, {"the input": snapshot})

    @property
    def exact(self) -> str:
        """A hash of all inputs. A recorded call with the same hash needs no further check."""
        return self._full_hash if self.surroundings or self._classes else self.digest[:HASH_CHARS]

    @cached_property
    def _full_hash(self) -> str:
        surroundings = self.surroundings
        if surroundings is None:
            return hash_of([self._arguments, {}, {}, list(self.watched)])[:HASH_CHARS]
        traits, origins = surroundings.fingerprint()
        hashed = hash_of([self._arguments, surroundings.captured, traits, list(self.watched)])[:HASH_CHARS]
        return surroundings.run.salted(hashed, origins)

    @property
    def outlines(self) -> dict[str, Any]:
        """Everything that a replay compares, by label."""
        return {ARGUMENTS: self._arguments, **(self.surroundings.outlines if self.surroundings else {})}

    @property
    def global_state(self) -> set[str]:
        """The arguments that are global variables which steps change, such as a cache."""
        return {label for label in self.variables if id(self.watched[label].value) in changing_globals}

    def check(self, unstable: Collection[str] = (), *, has_key: bool = False) -> dict[str, Any] | None:
        """Return what `difference` needs besides `exact`, as JSON.

        `unstable` has the labels of arguments whose contents a replay cannot reproduce. With a key, the
        function may be renamed, so it needs its own hash.
        """
        if not (self.surroundings or self._classes or self.variables or unstable or has_key):
            return None
        hashed = hasher(self._classes)
        hashes = {
            label: self.variables.get(label) if label in unstable else hashed(outline)
            for label, outline in self._arguments.items()
        }
        return {"explicit": hashes, "classes": list(map(list, self._classes))}

    def difference(
        self, exact: str, check: dict[str, Any] | None, rewrites: Iterable[Rewrite] = ()
    ) -> str | None:
        """Name an argument that differs from a recorded call's, or return None if all of them match.

        They also match if they do after one of the `rewrites`.
        """
        differing = self._differing(self._arguments, exact, check)
        if differing is None:
            return None
        for rewrite in rewrites:
            if self._differing(_rewritten(self._arguments, rewrite), exact, check) is None:
                return None
        return differing

    def _differing(self, arguments: dict[str, Any], exact: str, check: dict[str, Any] | None) -> str | None:
        """Name the first argument that differs from the recorded hashes, or return None."""
        if check is None:
            digest = self.digest if arguments is self._arguments else hash_of(arguments, without_defaults)
            subject = "the function or an argument" if FUNCTION in arguments else "the input"
            return None if digest.startswith(exact) else subject
        recorded = check["explicit"]
        hashed = hasher(check.get("classes", ()))
        # Such an argument was recorded by its variable, or by its contents before a step first changed it.
        by_contents = [
            label for label in self.global_state if not str(recorded.get(label, "=")).startswith("=")
        ]
        recorded = recorded | dict.fromkeys(by_contents)  # None matches any value
        if added_or_removed := arguments.keys() ^ recorded.keys():
            return min(added_or_removed)
        for label, outline in arguments.items():
            if recorded[label] not in (None, self.variables.get(label), hashed(outline)):
                return label
        return None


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
        traits = {
            label: hashed
            for label, hashed in self.traits.items()
            if not self._library_inputs.get(_root(label))
        }
        return traits, list(map(self._origins, self._states))

    def check(self, classes: list[list[str]], unstable: Collection[str]) -> dict[str, Any]:
        """Return what to record. The step's changes to `unstable` inputs may be missing on a replay."""
        lifetimes = self.run.lifetimes
        now = traits_of(self._objects, lifetimes)
        changed = {
            label for label, value in self.traits.items() if hash_of_trait(now.get(label), lifetimes) != value
        }
        changed |= self.changed | (self.outlines.keys() & unstable)
        repeated = self.changed - {*unstable}
        hashes = {
            label: value
            for label, value in self._stored_hashes(classes).items()
            if label not in changed or _root(label) in repeated
        }
        objects = {
            label: short_hash(self._origins(label))
            for label, value in self._states.items()
            if value and label not in unstable
        }
        return {"around": hashes, "changed": sorted(changed), "objects": objects, "salt": self.run.salt}

    def differences(self, check: dict[str, Any]) -> list[str]:
        """Return the recorded labels that now have other values. A renamed variable is found by its value."""
        recorded = check.get("around", check.get("traits", {}) | check.get("captured", {}))  # as in 0.4
        now = self._stored_hashes(check.get("classes", ()))
        changed = check.get("changed", ())
        former = [self._stored_hashes(check.get("classes", ()), each) for each in self.run.rewrites()]
        equal = {name for name in now if any(hashes[name] == recorded.get(name) for hashes in (now, *former))}
        objects = self._other_objects(check)
        same_inputs = equal & self.captured.keys()
        if "objects" in check:  # a row's attributes may show what later steps have changed
            same_inputs |= {name for name, has_state in self._library_inputs.items() if has_state} - {
                *objects
            }
        renamed = [hashed for label, hashed in now.items() if label not in recorded and label not in changed]
        labels = []
        for label, hashed in recorded.items():
            is_different = label not in equal if label in now else bool(renamed) and hashed not in renamed
            if is_different and _root(label) not in same_inputs and not self._is_exempt(label, check):
                labels.append(label)
        return labels + [label for label in objects if label not in map(_root, labels)]

    def may_be_older(self, root: str, check: dict[str, Any]) -> bool:
        """Return True if what a step changed in an input is not in its original state on this replay."""
        if "around" not in check:
            return True
        labels = [label for label in check["changed"] if label.startswith(f"{root}.")] or [root]
        now = self._stored_hashes(check["classes"])
        return any(now.get(label) != check["around"].get(label) for label in labels)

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
        differing = [
            name
            for name in recorded
            if self._states.get(name) and recorded[name] != short_hash(self._origins(name))
        ]
        # Histories up to 0.8 hold the state itself, which is comparable for an object without attributes.
        for label, (_, hashed) in check.get("states", {}).items():
            is_comparable = self._library_inputs.get(label) and label in self.traits
            if is_comparable and hashed != self.run.salted(short_hash(self._states[label])):
                differing.append(label)
        return [label for label in differing if not self._is_long_lived(label)]

    def _origins(self, label: str) -> list[str]:
        """Return the first recorded states of the library objects in an input."""
        return sorted(map(self.run.objects.origin, self._states[label]))

    def _is_long_lived(self, label: str) -> bool:
        """Return True if the object that holds a trait, or the cell of a variable, outlives the run."""
        snapshot = self._watched.get(f"*{label}") or self._watched.get(_root(label))
        return snapshot is not None and id(snapshot.value) in self.run.lifetimes.all_older

    def _stored_hashes(self, classes: list[list[str]], rewrite: Rewrite | None = None) -> dict[str, str]:
        """Return the hashes by label, as they are stored. `rewrite` is applied first."""
        hashed = hasher(classes, only_known=True)
        traits = self.traits
        captured = self.captured
        if rewrite:
            traits = {label: short_hash(_rewritten(self.outlines[label], rewrite)) for label in traits}
            captured = _rewritten(captured, rewrite)
        hashes = traits | dict(zip(self.captured, map(hashed, captured.values()), strict=False))
        return {label: self.run.salted(each) for label, each in hashes.items()}


def _rewritten(outline: Any, rewrite: Rewrite) -> Any:
    for current, recorded in rewrite.items():
        outline = with_text_replaced(outline, current, recorded)
    return outline


def _root(label: str) -> str:
    """Return the input that a label belongs to, such as `self` for `self.id`."""
    return label.partition(".")[0]


class RunState:
    """The state of one run. Create it before the task function is called.

    Attributes:
        rewrites: Returns `History.rewrites` for a step.
        changed_attributes: The names of the attributes that recorded steps have changed in any object.
        salt: Makes the stored hash of a captured credential unique to this task. It is empty for a history
            that version 0.4 began.
    """

    def __init__(self, task_function: Any) -> None:
        self.lifetimes = Lifetimes(task_function)
        self.objects = ObjectStates(self.lifetimes)
        self.salt = ""
        self._secrets = Secrets()  # a variable that the function sets later may identify an item
        self.rewrites: Callable[[], list[Rewrite]] = list
        self.changed_attributes: set[str] = set()
        self.clients: dict[int, object] = {}  # those that steps have stored in their inputs, by id

    def load(self, history: History, scope: str) -> None:
        """Learn what earlier runs have recorded. `scope` is that of the journal."""
        calls = [each.identity for each in history.records.values()]
        self.rewrites = partial(history.rewrites, "step")
        self.salt = next(_salts(calls), digest("salt", scope)[:12])
        self.objects.load(history.entries, self.salt)
        labels = (label for call in calls if call.check for label in call.check.get("changed", ()))
        self.changed_attributes = {label.partition(".")[2] for label in labels} - {""}

    def salted(self, hashed: str, *more: object) -> str:
        """Return the form of a hash that is stored. It covers `more` too, except in a history of 0.4."""
        return hash_of([self.salt, hashed, more])[: len(hashed)] if self.salt else hashed

    def concealed(self, outlines: dict[str, Any]) -> dict[str, str]:
        """Hash the labelled outlines that contain a credential of the environment, whatever its value is."""
        try:
            with_secrets = self._secrets.conceal(outlines)
        except RecursionError:  # such deep inputs must match as they are
            return {}
        return {label: self.salted(hash_of(outline)[:HASH_CHARS]) for label, outline in with_secrets.items()}


def phrase(label: str) -> str:
    """Describe an input, or one of its traits, for a message."""
    owner, _, attribute = label.lstrip("*").replace("'", "").partition(".")
    if " " in owner:  # such as "argument 1"
        subject = owner
    elif owner == "self":
        subject = "`self`"
    else:
        subject = f"the captured variable `{owner}`"
    return f"`{attribute}` of {subject}" if attribute.isidentifier() else subject


def cause_of(step: str, label: str) -> str:
    """Name an input as the cause of a `CodeChanged`. A captured variable is the same cause in every step."""
    owner = label.partition(".")[0]
    return f"{step}: {label}" if " " in owner or owner == "self" else label


def _salts(recorded: list[Identity]) -> Iterator[str]:
    """Yield the salts of recorded calls. A rerun has a new scope, but must keep its history's salt."""
    checks = (each.check or {} for each in recorded)
    yield from (each.get("salt", "") for each in checks if each.keys() - {"explicit", "classes"})
    yield from (each.salt for each in recorded if each.salt)
