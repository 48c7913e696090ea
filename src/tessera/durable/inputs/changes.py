"""Record a step's changes to plain data so that a replay can repeat them, and warn of all other changes."""

from __future__ import annotations

import io
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any, Final

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.history.branches import THREAD, Branch
from tessera.durable.inputs import environment, patches
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.inputs.library_objects import states_in
from tessera.durable.inputs.lifetimes import changing_globals
from tessera.durable.inputs.run_state import RunState, phrase
from tessera.durable.inputs.sharing import Sharing, Use
from tessera.durable.inputs.snapshot import Snapshot, hash_of
from tessera.durable.stored import codec

_FIX: Final = "If later code needs it, return the data from the step, and store it in the task function"
_LOST: Final = "changed {}, and a replay will not repeat that change. " + _FIX
_UNSTORABLE: Final = (
    "put a value that cannot be stored into {}, so a replay will fail. Return its data instead"
)
_UNCERTAIN: Final = "or concurrent code changed {}, and a replay may not repeat that change exactly. " + _FIX
_TOO_LARGE: Final = (
    "uses {}, which is too large to check. A replay will not repeat changes that the step makes inside it. "
    "Pass the step only the data that it needs"
)
NEIGHBOURS_MAX: Final = 64  # running steps that are searched for an object, to warn of sharing


class Changes:
    """Watches the inputs of one step, from its call until it returns."""

    def __init__(
        self, name: str, inputs: Inputs, state: Mapping[str, object], run: RunState, sharing: Sharing
    ) -> None:
        self._name = name
        self._inputs = inputs
        self._run = run
        self._sharing = sharing
        self._watched = inputs.watched | {
            k: Snapshot(v, run.lifetimes, is_explicit=False) for k, v in state.items()
        }
        self._changed = inputs.surroundings.changed if inputs.surroundings else set()
        self._unstable: set[str] = set()  # the labels whose values a replay may not reproduce
        self._uses: dict[str, Use] = {}
        self._library_states: dict[str, list[str]] = {}
        self._in_thread = False
        self._turns_at_start = 0

    def join(self, branch: Branch, function: Any) -> None:
        """Note which objects the step shares with others."""
        sharing = self._sharing
        self._in_thread = branch.label.startswith(THREAD)
        code = getattr(function, "__code__", function)
        lifetimes = self._run.lifetimes
        joined: dict[int, Use] = {}  # one object can have several labels
        with sharing.lock:
            for label, each in self._watched.items():
                if each.is_mutable:
                    key = id(each.value)
                    if key not in joined:
                        joined[key] = sharing.join(each, lifetimes, branch, code, in_thread=self._in_thread)
                    self._uses[label] = joined[key]
            for label, hashed in (
                self._inputs.surroundings.traits.items() if self._inputs.surroundings else ()
            ):
                root, _, attribute = label.partition(".")
                use = self._uses.get(root)
                if use and use.traits.setdefault(attribute, hashed) != hashed and use.is_common:
                    self._unstable.add(label)  # it depends on the order of the branches

    def start(self) -> None:
        """Note that the step's function is about to run."""
        lifetimes = self._run.lifetimes
        self._turns_at_start = self._sharing.turns
        self._watched = {label: each.with_copies() for label, each in self._watched.items()}
        self._sharing.running[self] = self._watched.values() if self._uses else ()
        for label, snapshot in self._watched.items():
            self._library_states[label] = states_in(snapshot, lifetimes)
            if not snapshot.is_complete:
                self._warn(_TOO_LARGE, label, snapshot.value)

    def leave(self) -> None:
        """Note that the step returns."""
        with self._sharing.lock:
            self._sharing.running.pop(self, None)
            for use in set(self._uses.values()):
                self._sharing.leave(use, in_thread=self._in_thread)

    def find(self) -> list[Any] | str | None:
        """Return the changes since the call as JSON for `apply`, or why they cannot be stored, or None.

        In the original order, it is harmless to repeat what other branches have changed too, because patches
        are absolute. If the order may differ, as it always may in threads, such a change would count twice.
        """
        lifetimes = self._run.lifetimes
        seen = set[int]()
        found = []
        required = []
        is_unordered = self._in_thread or (
            self._sharing.is_unordered and self._sharing.turns > self._turns_at_start
        )
        for label, snapshot in self._watched.items():
            changes = list(patches.find(snapshot, lifetimes, seen))
            use = self._uses.get(label)
            if use and changes and use.is_observed and (use.is_shared or self._in_thread):
                use.compare(by_steps=True)
            for change in changes:
                self._changed |= {label, label.removeprefix("*")}
                if self._should_repeat(label, change, is_unordered=is_unordered):
                    found.append([label, *change.patch])
                    if change.replaces:  # a replay must notice if the attribute was renamed
                        path, _, attribute, *_ = change.patch
                        required.append([label, path, "require", attribute])
            for value, old, new in zip(
                snapshot.unread, self._library_states[label], states_in(snapshot, lifetimes), strict=True
            ):
                if old != new or (value is snapshot.value and _is_used_up(value)):
                    self._lose(label, value)
        return self._dump(required, found) if found else None

    def check(self) -> dict[str, Any] | None:
        """Return what a replay needs to compare the step's inputs. Call `find` first if the step has run."""
        inputs = self._inputs
        common = {label: use for label, use in self._uses.items() if use.is_common}
        # What concurrent steps see of each other's changes depends on timing.
        unstable = common.keys() & self._changed & inputs.watched.keys()
        unstable |= inputs.global_state
        check = inputs.check(unstable)
        if check and inputs.surroundings:
            unstable |= {
                k for k, v in common.items() if hash_of(v.first.outline) != hash_of(self._watched[k].outline)
            }
            check |= inputs.surroundings.check(
                check["classes"], {k.removeprefix("*") for k in unstable | self._unstable}
            )
        return check

    def apply(self, recorded: list[Any] | str, check: dict[str, Any] | None, *, is_alone: bool) -> str | None:
        """Repeat recorded changes. Return a description of an input that they no longer fit, or None.

        `check` is what was recorded of the inputs, or None if they match exactly.
        """
        if isinstance(recorded, str):
            return f"its inputs, and a replay cannot redo that: {recorded}"
        try:
            changes = codec.load(environment.reveal(recorded[0], recorded[2:]), recorded[1])
        except InvalidValue as error:
            return f"its inputs, and a replay cannot redo that: {error}"
        lifetimes = self._run.lifetimes
        by_label = defaultdict(list)
        required = [] if isinstance(changes[0], str) else changes[0]  # version 0.4 stored a hash there
        for label, *patch in (*changes[1:], *required):
            by_label[label].append(patch)
        for label, listed in reversed(by_label.items()):
            self._changed |= {label, label.removeprefix("*")}
            if use := self._uses.get(label):
                use.written.update(map(use.part_of, listed))
            if label not in self._watched:
                return f"{phrase(label)}, which it no longer uses"
            try:
                may_be_older = (
                    check
                    and (surroundings := self._inputs.surroundings)
                    and surroundings.may_be_older(label, check)
                )
                older = lifetimes.all_older if may_be_older else lifetimes.older
                patches.apply(self._watched[label].with_copies(), listed, older, is_alone=is_alone)
            except (LookupError, AttributeError, TypeError, ValueError) as error:
                return f"{phrase(label)}, which now has another structure ({error!r})"
        return None

    def _dump(self, required: list[Any], found: list[Any]) -> list[Any] | str | None:
        try:
            output, types, _ = codec.dump([required, *found])
        except InvalidValue as error:
            for label, *_ in found:
                self._unstable.add(label)
                self._warn(_UNSTORABLE if self._inputs.watched else _LOST, label, self._watched[label].value)
            return error.reason if self._inputs.watched else None
        output, variables = environment.conceal(output)
        return [output, types, *variables]

    def _should_repeat(self, label: str, change: patches.Change, *, is_unordered: bool) -> bool:
        """Return True if a replay should repeat a change. Warn if it will not, or may get it wrong."""
        value = self._watched[label].value
        use = self._uses.get(label)
        if id(value) in self._run.lifetimes.older or not change.is_data:
            if label in self._inputs.variables:
                changing_globals[id(value)] = value
            self._lose(label, value)
            return False
        if use is None:  # inside another step
            return True
        is_by_step = use.part_of(change.patch) in use.written
        if is_unordered or (is_by_step if use.overlaps else self._is_used_elsewhere(change.target)):
            self._warn(_UNCERTAIN, label, value)
        return is_by_step or not (is_unordered and use.is_shared)

    def _is_used_elsewhere(self, target: object) -> bool:
        """Return True if the inputs of another running step contain an object."""
        others = (
            each
            for step, used in list(self._sharing.running.items())[:NEIGHBOURS_MAX]
            if step is not self
            for each in used
        )
        return any(id(target) in each.before or id(target) in each.plain for each in others)

    def _lose(self, label: str, value: object) -> None:
        self._unstable.add(label)
        self._warn(_LOST, label, value)

    def _warn(self, problem: str, label: str, value: object) -> None:
        self._run.doubts.add(self._name, problem.format(f"{phrase(label)} ({type(value).__name__})"))


def _is_used_up(value: object) -> bool:
    """Return True for an iterator, which may hide its position. A step cannot use one without changing it."""
    return isinstance(value, Iterator | AsyncIterator) and not isinstance(value, io.IOBase)
