"""Tell a step's changes from those of other branches, in an object that concurrent steps share.

A comparison before and after a step also finds what other code has changed meanwhile. So shared objects are
compared again whenever the function's own code starts or stops running. What changes in between was changed
by a step. Code in threads cannot be observed, so there this holds only until one of the steps returns.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any, Final

from tessera.durable.inputs import patches
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.snapshot import Snapshot

RECENT_OBJECTS_MAX: Final = 64
OBSERVED_OBJECTS_MAX: Final = 8  # while the order is recorded, and only `overlapped` depends on them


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
        if parts := {self.part_of(each.patch) for each in patches.find(self.latest, self.lifetimes, set())}:
            if by_steps and self.is_observed:
                self.written |= parts
            self.latest = Snapshot(self.latest.value, self.lifetimes, is_explicit=False)


class Sharing:
    """The objects that the steps of one run have used recently.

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
        use.steps = use.steps + 1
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
