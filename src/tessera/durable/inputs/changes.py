"""Record a step's changes to plain data so that a replay can repeat them, and notice all other changes.

A replay skips a recorded step, so what the step did to its inputs, such as appending to a list, is stored as
patches. A change that cannot be repeated is marked as *lost*, and stops a replay that lacks it. A *label*
names one input, such as "argument 1". `Sharing` handles the objects that concurrent *branches* (asyncio tasks
or threads) use together.
"""

from __future__ import annotations

import io
import os
import threading
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from tessera.core.documents.plain_json import InvalidValue
from tessera.durable.history.calls import THREAD, Branch
from tessera.durable.history.entries import End, Entry
from tessera.durable.inputs import http_clients, patches
from tessera.durable.inputs.comparison import Inputs, RunState, phrase
from tessera.durable.inputs.objects import Lifetimes, changing_globals
from tessera.durable.inputs.snapshot import Snapshot, hash_of
from tessera.durable.inputs.traits import state_of
from tessera.durable.stored import codec, credentials

_HIDDEN: Final = "hidden"
NEIGHBOURS_MAX: Final = 64  # running steps that are searched for an object that a step has changed
RECENT_OBJECTS_MAX: Final = 64
OBSERVED_OBJECTS_MAX: Final = 8  # shared objects that are compared while branches run in a recorded order


class Changes:
    """Watches the inputs of one step, from its call until it returns.

    Attributes:
        lost: By label, hashes of the states that show a lost change, or `_HIDDEN` if no state shows it.
    """

    def __init__(self, inputs: Inputs, state: Mapping[str, object], run: RunState, sharing: Sharing) -> None:
        self.lost: dict[str, list[str]] = {}
        self._is_overlapped = False
        self._inputs = inputs
        self._run = run
        self._sharing = sharing
        self._watched = inputs.watched | {
            label: Snapshot(value, run.lifetimes, is_explicit=False) for label, value in state.items()
        }
        self._changed = inputs.surroundings.changed if inputs.surroundings else set()
        self._unstable: set[str] = set()  # the labels whose values a replay may not reproduce
        self._uses: dict[str, Use] = {}
        self._library_states: dict[str, list[str | None]] = {}
        self._positions: dict[str, int | str | None] = {}
        self._settings: dict[str, list[http_clients.Settings]] = {}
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
            for label, snapshot in self._watched.items():
                if snapshot.is_mutable:
                    key = id(snapshot.value)
                    if key not in joined:
                        joined[key] = sharing.join(
                            snapshot, lifetimes, branch, code, in_thread=self._in_thread
                        )
                    self._uses[label] = joined[key]
            surroundings = self._inputs.surroundings
            for label, hashed in surroundings.traits.items() if surroundings else ():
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
            self._library_states[label] = [state_of(each, lifetimes) for each in snapshot.unread]
            if snapshot.unread:
                self._positions[label] = _position(snapshot.value)
                self._settings[label] = http_clients.settings_of(snapshot.unread)
            if _is_used_up(snapshot):
                self._lose(label)

    def overlapped_input(self, after: int) -> str | None:
        """Return the label of an input that may already have this step's change, from an earlier run.

        A step that overlapped this one has recorded it. `after` is the position of this step's call.
        """
        known = self._sharing.overlapped
        for label, snapshot in self._watched.items() if known else ():
            if any(known.get(key, -1) > after for key in (*snapshot.before, *snapshot.plain)):
                return label
        return None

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
        repeatable = []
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
                    repeatable.append([label, *change.patch])
                    if change.replaces:  # a replay must notice if the attribute was renamed
                        path, _, attribute, *_ = change.patch
                        required.append([label, path, "require", attribute])
        return self._dump(required, repeatable) if repeatable else None

    def describe(self, event: End, disclosed: Callable[[], str]) -> None:
        """Add the changes that `find` has not returned to a step's outcome. Call `find` first.

        `disclosed` returns the text from which the settings of HTTP clients may be recorded.
        """
        objects = self._run.objects
        origins: dict[str, str] = {}
        for label, snapshot in self._watched.items():
            for value, before in zip(snapshot.unread, self._library_states[label], strict=True):
                after = state_of(value, self._run.lifetimes)
                if before and after:
                    origins |= objects.note(value, before, after)
                if after and after != before:
                    self._lose(label, objects.stored(after))
            if hashed := objects.new_hash(snapshot):
                self._lose(label, objects.stored(hashed))
        for label, start in self._positions.items():
            position = _position(self._watched[label].value)
            if isinstance(position, str):
                self._lose(label)
            elif position is not None and position != start:
                event.positions = (event.positions or {}) | {label: position}
        for label, earlier in self._settings.items():
            settings = http_clients.changes(self._watched[label].unread, earlier)
            settings = [each and http_clients.storable(each, disclosed()) for each in settings]
            if any(settings):
                event.settings = (event.settings or {}) | {label: settings}
        event.lost = dict(self.lost) or None
        event.origins = origins or None
        event.is_overlapped = self._is_overlapped

    def check(self, *, has_key: bool) -> dict[str, Any] | None:
        """Return what a replay needs to compare the step's inputs. Call `find` first if the step has run."""
        inputs = self._inputs
        common = {label: use for label, use in self._uses.items() if use.is_common}
        # What concurrent steps see of each other's changes depends on timing.
        unstable = common.keys() & self._changed & inputs.watched.keys()
        unstable |= inputs.global_state
        check = inputs.check(unstable, has_key=has_key)
        if check and inputs.surroundings:
            for label, use in common.items():
                if hash_of(use.first.outline) != hash_of(self._watched[label].outline):
                    unstable.add(label)
            variables = {label.removeprefix("*") for label in unstable | self._unstable}
            check |= inputs.surroundings.check(check["classes"], variables)
        return check

    def missing(self, entry: Entry, event: End) -> Iterator[str]:
        """Yield the labels of the inputs that lack a change which a replay cannot repeat."""
        objects = self._run.objects
        lifetimes = self._run.lifetimes
        for label, recorded in (event.lost or {}).items():
            states: list[str | None] = []
            if snapshot := self._watched.get(label):
                states = [state_of(each, lifetimes) for each in snapshot.unread] + [_identity(snapshot.value)]
                states.append(None if snapshot.is_complete else objects.hash_of_large(snapshot.value))
            if not objects.have_reached(filter(None, states), recorded, entry.index):
                yield label

    def name_of(self, label: str) -> str:
        """Describe an input and its type for a message."""
        snapshot = self._watched.get(label)
        if snapshot is None:
            return f"{phrase(label)}, which it no longer uses"
        return phrase(label) if label[0] == "*" else f"{phrase(label)} ({type(snapshot.value).__name__})"

    def apply(self, entry: Entry, event: End, *, is_alone: bool) -> str | None:
        """Repeat a recorded step's changes. Describe an input that they do not fit, if any."""
        for label, position in (event.positions or {}).items():
            if label in self._watched and isinstance(_position(stream := self._watched[label].value), int):
                stream.seek(position)
        for label, settings in (event.settings or {}).items():
            if label in self._watched:
                http_clients.apply(self._watched[label].unread, settings)
        recorded = event.changes
        if not isinstance(recorded, list):
            return recorded and f"its inputs ({recorded})"
        try:
            changes = codec.load(credentials.reveal(recorded[0], recorded[2:]), recorded[1])
        except InvalidValue as error:
            return f"its inputs ({error})"
        lifetimes = self._run.lifetimes
        check = None if event.call.exact == self._inputs.exact else event.call.check
        by_label = defaultdict(list)
        required = [] if isinstance(changes[0], str) else changes[0]  # version 0.4 stored a hash there
        for label, *patch in (*changes[1:], *required):
            by_label[label].append(patch)
        for label, label_patches in reversed(by_label.items()):
            self._changed |= {label, label.removeprefix("*")}
            if use := self._uses.get(label):
                use.written.update(map(use.part_of, label_patches))
            if label not in self._watched:
                return self.name_of(label)
            snapshot = self._watched[label].with_copies()
            if event.is_overlapped:
                self._sharing.overlapped |= dict.fromkeys((*snapshot.before, *snapshot.plain), entry.index)
            try:
                surroundings = self._inputs.surroundings
                may_be_older = check and surroundings and surroundings.may_be_older(label, check)
                older = lifetimes.all_older if may_be_older else lifetimes.older
                patches.apply(snapshot, label_patches, older, is_alone=is_alone)
            except (LookupError, AttributeError, TypeError, ValueError) as error:
                return f"{phrase(label)}, which now has another structure ({error!r})"
        return None

    def _dump(self, required: list[Any], repeatable: list[Any]) -> list[Any] | str | None:
        """Return changes as they are recorded, or the reason why they cannot be stored."""
        try:
            output, types, _ = codec.dump([required, *repeatable])
        except InvalidValue as error:
            self._unstable.update(label for label, *_ in repeatable)
            return error.reason
        output, variables = credentials.conceal(output)
        return [output, types, *variables]

    def _should_repeat(self, label: str, change: patches.Change, *, is_unordered: bool) -> bool:
        """Return True if a replay should repeat a change. Mark it as lost if that may be wrong."""
        value = self._watched[label].value
        lifetimes = self._run.lifetimes
        use = self._uses.get(label)
        if id(value) in lifetimes.older:  # only this very object has the change
            if label in self._inputs.variables:
                changing_globals[id(value)] = value
            self._unstable.add(label)
            self._lose(label, self._run.objects.stored(_identity(value)))
            return False
        if change.objects:
            self._unstable.add(label)
            # A client is created again on its first use, but not if the function has set up another.
            clients = self._run.clients
            is_first_use = change.old is None or id(change.old) in clients
            clients |= {id(each): each for each in change.objects}
            if not is_first_use or any(state_of(each, lifetimes) for each in change.objects):
                self._lose(label)
            return False
        if use is None:  # inside another step
            return True
        is_by_step = use.part_of(change.patch) in use.written
        is_repeated = is_by_step or not (is_unordered and use.is_shared)
        if self._in_thread or (is_unordered and is_repeated):
            self._lose(label)
        self._is_overlapped |= is_by_step if use.overlaps else self._is_used_elsewhere(change.target)
        return is_repeated

    def _is_used_elsewhere(self, target: object) -> bool:
        """Return True if the inputs of another running step contain an object."""
        for step, snapshots in list(self._sharing.running.items())[:NEIGHBOURS_MAX]:
            if step is not self and any(
                id(target) in snapshot.before or id(target) in snapshot.plain for snapshot in snapshots
            ):
                return True
        return False

    def _lose(self, label: str, state: str = _HIDDEN) -> None:
        """Note that an input has a change that a replay cannot repeat, and the state that shows it."""
        if state not in (known := self.lost.get(label, [])):
            self.lost[label] = [*known, state]


def _is_used_up(snapshot: Snapshot) -> bool:
    """Return True for an iterator or cursor, which may hide its position. Any use counts as a change."""
    value = snapshot.value
    is_iterator = isinstance(value, Iterator | AsyncIterator) or hasattr(type(value), "fetchone")
    return is_iterator and bool(snapshot.unread) and not isinstance(value, io.IOBase)


def _position(value: object) -> int | str | None:
    """Return how far a stream has been read, `_HIDDEN` if that is unknown, or None for other values."""
    try:
        return (
            value.tell() if isinstance(value, io.IOBase) and not value.closed and value.readable() else None
        )
    except OSError:  # as while its lines are being iterated
        return _HIDDEN


def _identity(value: object) -> str:
    return f"{os.getpid()}:{id(value)}"


@dataclass(eq=False)
class Use:
    """How steps have used one object.

    Attributes:
        first: The object when a step first used it.
        latest: The object when it was last compared.
        branch: The branch of the latest step.
        function: The code of that step.
        steps: The number of its steps that have not returned.
        is_common: True once steps of several branches have used it.
        overlaps: True if the current steps overlap.
        is_shared: True if they do, or if several branches take turns to run one function on it.
        is_observed: False once code in a thread may have reacted to one of those steps.
        written: The parts, as named by `part_of`, that steps have changed.
        traits: The hash of each of its traits when a step first had that trait, by attribute.
    """

    first: Snapshot
    latest: Snapshot
    lifetimes: Lifetimes
    branch: object
    function: object = None
    steps: int = 0
    is_common: bool = False
    overlaps: bool = False
    is_shared: bool = False
    is_observed: bool = True
    written: set[object] = field(default_factory=set)
    traits: dict[str, str] = field(default_factory=dict)

    def part_of(self, patch: list[Any]) -> object:
        """Return the attribute under which a patch applies. A container has only one part."""
        path, _, key, *_ = patch
        return None if isinstance(self.first.value, Collection) else next(iter(path), key)

    def compare(self, *, by_steps: bool) -> None:
        """Note who has made the changes since the last comparison."""
        if parts := {
            self.part_of(change.patch) for change in patches.find(self.latest, self.lifetimes, set())
        }:
            if by_steps and self.is_observed:
                self.written |= parts
            self.latest = Snapshot(self.latest.value, self.lifetimes, is_explicit=False)


class Sharing:
    """Tells a step's changes from those of other branches, in the objects that concurrent steps share.

    A comparison before and after a step also finds what other code has changed meanwhile. So shared objects
    are compared again whenever the function's own code starts or stops running. What changes in between was
    changed by a step. Code in threads cannot be observed, so there this holds only until a step returns.

    Attributes:
        is_unordered: True once branches have run in an order that a replay may not repeat.
        is_in_function: True while the function's own code runs on the event loop.
        turns: How often the function's own code has started to run on an event loop.
        running: The inputs of the steps that have not returned, by any key.
        overlapped: By id, the position of the last replayed step that changed an object while others ran.
    """

    def __init__(self) -> None:
        self.turns = 0
        self.lock = threading.RLock()
        self.running: dict[object, Collection[Snapshot]] = {}
        self.overlapped: dict[int, int] = {}
        self._uses: dict[int, Use] = {}
        self._shared: dict[Use, None] = {}
        self.is_unordered = self.is_in_function = False

    def join(
        self, snapshot: Snapshot, lifetimes: Lifetimes, branch: object, function: object, *, in_thread: bool
    ) -> Use:
        """Note that a step has been called with an object."""
        key = id(snapshot.value)
        use = self._uses[key] = self._uses.pop(key, Use(snapshot, snapshot, lifetimes, branch))
        if len(self._uses) > RECENT_OBJECTS_MAX:
            del self._uses[next(iter(self._uses))]
        use.is_common |= use.steps > 0 or branch is not use.branch
        use.overlaps = use.steps > 0
        use.is_shared = use.overlaps or (use.is_common and function == use.function)
        use.is_observed |= not use.is_shared
        use.latest = snapshot.with_copies() if use.is_shared else snapshot
        use.branch = branch
        use.function = function
        use.steps += 1
        if use.is_shared and not in_thread:
            self._shared[use] = None
        return use

    def leave(self, use: Use, *, in_thread: bool) -> None:
        """Note that a step returns."""
        use.steps -= 1
        use.is_observed &= not in_thread
        if not use.steps:
            self._shared.pop(use, None)

    def run_function(self, callback: Callable[[], object]) -> None:
        """Run one of the task function's callbacks. It may continue into a step."""
        self.turns += 1
        self.switch(to_function=True)
        try:
            callback()
        finally:
            self.switch(to_function=False)

    def switch(self, *, to_function: bool) -> None:
        """Note whether the function's own code runs on the event loop from now on."""
        if to_function != self.is_in_function:
            self.is_in_function = to_function
            for use in list(self._shared)[: None if self.is_unordered else OBSERVED_OBJECTS_MAX]:
                use.compare(by_steps=to_function)
