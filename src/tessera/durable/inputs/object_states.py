"""Follow the objects whose changes a replay cannot repeat, to find out whether they already have them.

Each step records the states in which it leaves such objects, with the *origin* of each: the object's state
before any step changed it. A row that a replay reads again is then recognised as the one that the first step
received. Only salted hashes of states are stored.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable

from tessera.durable.history.entries import Entry, Outcome, digest
from tessera.durable.inputs.library_objects import ROW, state_of
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.snapshot import Snapshot
from tessera.durable.inputs.traits import TRAIT_CHARS, short_hash


class ObjectStates:
    """The states that one task's steps have seen. Its methods take the hashes of `state_of`."""

    def __init__(self, lifetimes: Lifetimes) -> None:
        self._lifetimes = lifetimes
        self._salt = ""
        self._origins: dict[str, str] = {}
        self._left_at: dict[str, int] = {}  # the position of the last entry that has each state
        self._rows: dict[int, tuple[object, str]] = {}  # with their states at the last step, by id
        self._large: dict[int, tuple[object, str, str]] = {}  # with their first and latest hashes, by id

    def load(self, entries: Iterable[Entry], salt: str) -> None:
        """Learn the states in a history."""
        self._salt = salt
        for entry in entries:
            if isinstance(entry.event, Outcome) and entry.event.origins:
                for state, origin in entry.event.origins.items():
                    self._origins.setdefault(state, origin)
                    self._left_at[state] = entry.index

    def stored(self, state: str) -> str:
        """Return the form in which a state is recorded."""
        return ROW * state.startswith(ROW) + digest(self._salt, state)[:TRAIT_CHARS]

    def origin(self, state: str) -> str:
        """Return the recorded form of an object's first state."""
        stored = self.stored(state)
        return self._origins.get(stored, stored)

    def note(self, value: object, before: str, after: str) -> dict[str, str]:
        """Note an object's states around a step. Return the origins to record."""
        first = before
        if before.startswith(ROW):  # the function may have assigned what the step saves
            _, first = self._rows.get(id(value), (value, before))
            self._rows[id(value)] = value, after
        if first == before == after:
            return {}
        origin = self.origin(first)
        return {each: self._origins.setdefault(each, origin) for each in map(self.stored, (before, after))}

    def have_reached(self, states: Iterable[str], recorded: Collection[str], index: int) -> bool:
        """Return True if objects have the states that the entry at `index` has recorded, or later ones."""
        now = set(map(self.stored, states))
        # Unlike a row, a buffer that has its first state again looks like a new one.
        later = [each for each in now if each.startswith(ROW) or self._origins.get(each) != each]
        origins = {self._origins[each] for each in later if self._left_at.get(each, -1) > index}
        return all(each in now or self._origins.get(each) in origins for each in recorded)

    def first_hash(self, snapshot: Snapshot) -> str | None:
        """Return the hash that a value had at its first step, if it is too large to copy for every step."""
        value = snapshot.value
        if snapshot.is_complete or id(value) in self._lifetimes.all_older:
            return None
        if id(value) not in self._large:
            hashed = self.hash_of_large(value)
            self._large[id(value)] = value, hashed, hashed
        return self._large[id(value)][1]

    def new_hash(self, snapshot: Snapshot) -> str | None:
        """Return the hash of such a value if it has changed since the last step."""
        if (first := self.first_hash(snapshot)) is None:
            return None
        value, _, latest = self._large[id(snapshot.value)]
        hashed = self.hash_of_large(value)
        self._large[id(value)] = value, first, hashed
        return None if hashed == latest else hashed

    def hash_of_large(self, value: object) -> str:
        """Return a hash of everything in a value."""
        whole = Snapshot(value, self._lifetimes, is_explicit=False, may_skim=False, budget=math.inf)
        return short_hash([whole.outline, [state_of(each, self._lifetimes) for each in whole.unread]])
