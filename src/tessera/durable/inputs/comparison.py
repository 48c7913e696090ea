"""Compare the inputs of a call with those of a recorded call, of which only hashes and names are known."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from types import CellType
from typing import Any, Final

from tessera.durable.inputs import patches
from tessera.durable.inputs.dataflow import ARGUMENT, written_names
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.snapshot import Node, Snapshot, hash_of, without_defaults

HASH_CHARS: Final = 16
RECORDED_TRAITS_MAX: Final = 16


@dataclass
class Surroundings:
    """What a step can see besides the data in its arguments. Each key is a label for error messages.

    Attributes:
        watched: Everything that the step might change, including arguments.
        captured: The outlines of this run's data in closures, default arguments and `self`.
        traits: Hashes of state that may differ between runs, such as the attributes of an ordinary object.
        read_traits: Returns the traits as they are now.
        telling: The traits that tell this call from similar ones. Only these must match.
        item: A hash of the items of the enclosing loops. If it has changed, every trait must match.
        shared: What another branch has given to a step too, and whether it has changed since then.
    """

    lifetimes: Lifetimes
    watched: dict[str, Snapshot] = field(default_factory=dict)
    captured: dict[str, Any] = field(default_factory=dict)
    traits: dict[str, str] = field(default_factory=dict)
    read_traits: Callable[[], dict[str, str]] = dict
    telling: set[str] = field(default_factory=set)
    item: str = ""
    shared: dict[str, bool] = field(default_factory=dict)
    function: object = None


_NOTHING: Final = Surroundings(Lifetimes(None))


class Inputs:
    """The inputs of one call, as they were when it was made.

    Attributes:
        digest: A hash of the function's name and the data in the arguments. It leaves out fields that have
            their default or a default factory, so calls with different inputs can have the same digest.
        exact: A hash of all inputs. A recorded call with the same hash needs no further check.
    """

    def __init__(self, explicit: dict[str, Any], around: Surroundings = _NOTHING) -> None:
        self._explicit, self._around = explicit, around
        self._changed: set[str] = set()
        self._classes = sorted({names for each in around.watched.values() for names in each.classes})
        self._is_simple = not (self._classes or around.captured or around.traits)
        self.digest = hash_of(explicit, without_defaults)
        self.exact = self.digest[:HASH_CHARS]
        if not self._is_simple or not around.watched.keys() <= explicit.keys():
            self.exact = hash_of([explicit, around.captured, around.traits, list(around.watched)])[
                :HASH_CHARS
            ]
            self._is_simple = False

    @property
    def captured(self) -> dict[str, Any]:
        """The data that a step's function has captured from the task function, by variable."""
        return {label: self._around.watched[label].value for label in self._around.captured}

    @classmethod
    def of_data(cls, value: object) -> Inputs:
        """Return the inputs of a call that takes only data, such as a child's arguments or a question."""
        snapshot = Snapshot(value)
        return cls({"the input": snapshot.outline}, Surroundings(_NOTHING.lifetimes, {"the input": snapshot}))

    def changes(self, *, only_own: bool = False) -> list[Any] | None:
        """Return what has changed in the inputs since the call, for `apply`, or None if nothing has.

        With `only_own`, leave out what the step's code cannot have changed. Another branch has then made the
        change, and will make it again on a replay.
        """
        around, found = self._around, []
        seen: set[int] = set()
        for label, snapshot in around.watched.items():
            found += [[label, *patch] for patch in patches.find(snapshot, around.lifetimes, seen)]
        self._changed = {patch[0] for patch in found}
        if found and only_own:
            classes = [type(each) for seen in around.watched.values() for each in (seen.value, *seen.objects)]
            written = written_names(around.function, classes, around.lifetimes.package)
            found = [patch for patch in found if not written.isdisjoint(self._names_of(*patch[:4]))]
        return [self.exact, *found] if found else None

    def _names_of(self, label: str, path: list[Any], operation: str, key: Any) -> list[str]:
        """Return the names of which code must use at least one to make a change."""
        is_container = isinstance(self._around.watched[label].value, Collection | CellType)
        names = [ARGUMENT, label.strip("*'") if is_container else None, *path, key]
        return [name for name in names if isinstance(name, str)]

    def apply(self, changes: Sequence[Any]) -> None:
        """Make the changes that the recorded call made to its inputs."""
        lifetimes, by_label = self._around.lifetimes, defaultdict(list)
        older = lifetimes.older if changes[0] == self.exact else lifetimes.all_older
        for label, *patch in changes[1:]:
            by_label[label].append(patch)
        for label, snapshot in reversed(self._around.watched.items()):
            if label in by_label:
                patches.apply(snapshot, by_label[label], older)

    def check(self) -> dict[str, Any] | None:
        """Return what `difference` needs besides `exact`, as JSON. Call `changes` first if a step has run."""
        around = self._around
        if self._is_simple and not around.shared.keys() & self._changed:
            return None
        # What concurrent steps see of each other's changes depends on timing.
        unstable = self._changed - (self._explicit.keys() - around.shared)
        unstable |= {label for label in around.captured if around.shared.get(label)}
        unstable |= {label.removeprefix("*") for label in unstable}
        now, hashed = around.read_traits(), _hasher(self._classes)
        traits = [label for label, value in around.traits.items() if now.get(label) == value]
        traits = sorted(traits, key=lambda label: label not in around.telling)[:RECORDED_TRAITS_MAX]
        check = {
            "explicit": {k: None if k in unstable else hashed(v) for k, v in self._explicit.items()},
            "captured": {k: hashed(v) for k, v in around.captured.items() if k not in unstable},
            "classes": list(map(list, self._classes)),
            "traits": {label: around.traits[label] for label in traits},
            "telling": [label for label in traits if label in around.telling],
            "item": around.item,
            "changed": sorted(self._changed - self._explicit.keys()),
        }
        return {name: part for name, part in check.items() if part}

    @property
    def has_surroundings(self) -> bool:
        """True if calls can differ in more than `digest` covers."""
        return bool(self._around.captured or self._around.telling or self._around.item)

    def difference(self, exact: str, check: dict[str, Any] | None) -> str | None:
        """Describe how these inputs differ from a recorded call's, or return None if its result is valid."""
        if check is None:
            subject = "the function or an argument" if "the function" in self._explicit else "the input"
            return None if self.digest.startswith(exact) else f"{subject} differs"
        return next((f"{_phrase(label)} differs" for label in self._differing(check)), None)

    def _differing(self, check: dict[str, Any]) -> Iterable[str]:
        around, hashed = self._around, _hasher(check.get("classes", ()))
        yield from sorted(self._explicit.keys() ^ check["explicit"].keys())
        yield from (k for k, v in self._explicit.items() if check["explicit"][k] not in (None, hashed(v)))
        captured = check.get("captured", {})
        now = {label: hashed(outline) for label, outline in around.captured.items()}
        renamed = [value for label, value in now.items() if label not in captured]
        for label, value in captured.items():
            if now[label] != value if label in now else renamed and value not in renamed:
                yield label
        yield from (label for label in check.get("changed", ()) if label not in around.watched and renamed)
        is_other_item = around.item and check.get("item", around.item) != around.item
        for label, value in check.get("traits", {}).items():
            is_telling = is_other_item or label in around.telling or label in check.get("telling", ())
            is_compared = label.partition(".")[0] in captured.keys() & now.keys()
            if is_telling and not is_compared and around.traits.get(label, value) != value:
                yield label


def _hasher(classes: Sequence[Sequence[str]]) -> Callable[[Any], str]:
    """Return a hash function for outlines that ignores defaulted fields which `classes` did not have."""

    def view(node: Node) -> Any:
        if not node.defaulted:
            return without_defaults(node)
        known = _recorded_fields(classes, node.name, frozenset(node.fields))
        return without_defaults(node) | {name: node.fields[name] for name in known}

    return lambda outline: hash_of(outline, view)[:HASH_CHARS]


def _recorded_fields(classes: Sequence[Sequence[str]], name: str, fields: frozenset[str]) -> Sequence[str]:
    candidates = [each for each in classes if fields.issuperset(each[1:])]
    return max(candidates, key=lambda each: (each[0] == name, len(each)), default=())[1:]


def _phrase(label: str) -> str:
    owner, _, attribute = label.lstrip("*").replace("'", "").partition(".")
    subject = owner if " " in owner else "`self`" if owner == "self" else f"the captured variable `{owner}`"
    return f"`{attribute}` of {subject}" if attribute.isidentifier() else subject
