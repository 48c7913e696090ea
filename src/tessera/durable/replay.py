"""Match the calls that a task function makes with those that its earlier attempts recorded.

A call's key is built from its name, a digest of its inputs, and the number of identical calls before it.
Concurrent branches (asyncio tasks or threads) can therefore replay in any order, and a recorded result is
never returned for different data. Other objects, such as clients, count only by their type. The order of
calls detects that sequential code has changed.

Why: docs/decisions/durable.md
"""

from __future__ import annotations

import asyncio
import hashlib
import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from typing import Any

from msgspec import Struct

from tessera import models
from tessera.core.limits import STEP_NAME_CHARS_MAX
from tessera.durable.errors import CodeChanged
from tessera.worker.outcomes import Failed
from tessera.worker.reports import log

# The key of the latest call in a concurrent branch. It is not set in the function's main branch.
_previous_key: ContextVar[str] = ContextVar("tessera_previous_key", default="")
# The key of the step that opened the current group of calls. See `groups.py`.
group_key: ContextVar[str] = ContextVar("tessera_group_key", default="")
# The labels for the calls that start now. See `groups.labelled`.
labels: ContextVar[tuple[str, ...]] = ContextVar("tessera_labels", default=())


def current_branch() -> object:
    """Return the caller's "branch" of execution: its asyncio task if it has one, else its thread."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return threading.current_thread()


def digest(*parts: object) -> str:
    """Return a 128-bit hash, in hex, of a sequence of strings and numbers."""
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:32]


class Call(Struct, frozen=True):
    """One call that a task function makes to its context, such as a step or a sleep.

    Attributes:
        position: The call's place (1, 2, ...) among the function's sequential calls. None for a call from
            concurrent code or from inside a step.
        branch: The `asyncio.Task` or thread that made the call.
        labels: Names under which a replay can find the recorded call without reaching it.
    """

    key: str
    name: str
    position: int | None
    branch: object
    labels: tuple[str, ...] = ()


class Replay:
    """Matches a task function's calls, such as steps and sleeps, to those that earlier runs recorded.

    Safe to use from several threads.
    """

    def __init__(self, task_id: str, *, rerun_changed: bool) -> None:
        self.main_branch: object = None
        self.rerun_changed = rerun_changed
        self._task_id = task_id
        self._lock = threading.Lock()
        self._occurrences: Counter[str] = Counter()
        self._first_callers: dict[str, tuple[object, Sequence[object]]] = {}
        self._has_warned = False
        self._position = 0
        self._unresolved = 0  # calls that have not been looked up yet
        self._checks_changes = not rerun_changed
        self._matched: set[str] = set()
        self._keys_by_label: dict[str, list[str]] | None = None
        self._latest_run = 0  # of the matched entries

    def unique_key(self, *identity: object) -> str:
        """Return a new key under which to record a step, such as "3fa9...c1.2".

        The key is a hash of `identity`, followed by the number of times that this run has used the same
        `identity`.
        """
        base = digest(*identity)
        with self._lock:
            self._occurrences[base] += 1
            return f"{base}.{self._occurrences[base]}"

    def identify(
        self,
        name: str,
        *inputs: str,
        opaque: Sequence[object] = (),
        nested: bool = False,
        branch: object = None,
    ) -> Call:
        """Return a `Call` with the key under which the result of a step or a sleep is recorded.

        Args:
            name: The name of the step or sleep.
            *inputs: Other strings that go into the key, such as a hash of the arguments.
            opaque: Inputs that cannot be hashed, such as a closure.
            nested: True if the call is made inside a step.
            branch: The asyncio task or thread on whose behalf the call is made. Default: the current one.

        Raises:
            Failed: A concurrent call has the same name and `inputs` but different `opaque` inputs.
        """
        if group := group_key.get():
            inputs, nested = (*inputs, group), True
        branch, key = branch or current_branch(), self.unique_key(name, *inputs)
        is_main = branch is self.main_branch and not nested
        with self._lock:
            first_branch, first_opaque = self._first_callers.setdefault(key[:32], (branch, opaque))
            if first_branch is branch:
                self._warn_of_objects(name, opaque, first_opaque)
            elif not all(map(_is_same, opaque, first_opaque)):
                raise Failed(
                    f"two concurrent steps named {name!r} cannot be told apart, so a replay could swap "
                    "their results. Only plain-data arguments identify a step; closures, `self` and objects "
                    "such as clients do not. Give each step its own name or a distinct argument, such as an "
                    "id.",
                    retry=False,
                )
            # Only steps on the worker's event loop are replayed in the order in which they finished. After
            # other concurrent calls, even the main branch can see results in another order.
            if not nested and (not is_main or self._unresolved) and not self._shares_main_loop(branch):
                self._checks_changes = False
            self._unresolved += 1
            self._position += is_main
            position = self._position if is_main else None
        if not is_main:
            _previous_key.set(key)
        return Call(key, name[:STEP_NAME_CHARS_MAX], position, branch, labels.get())

    def _warn_of_objects(self, name: str, opaque: Sequence[object], first: Sequence[object]) -> None:
        """Warn once if two steps differ only in objects, so that nothing but their order identifies them."""
        for one, other in zip(opaque, first, strict=False):
            if not (self._has_warned or callable(one) or one is other):
                self._has_warned = True
                log.warning(
                    "%s: the steps named %r differ only in a %s argument, which Tessera cannot compare. If a "
                    "replay calls them in another order, they get each other's results. Pass a dataclass, a "
                    "model or an id instead",
                    self._task_id,
                    name,
                    type(one).__name__,
                )

    def identify_wait(self, name: str, *inputs: str) -> Call:
        """Assign a key to a sleep, an approval or a wait for child tasks, and return it as a `Call`.

        Concurrent waits can look identical, such as two sleeps. To tell them apart, the key also depends on
        the previous step in the same asyncio task or thread.
        """
        is_ordered = current_branch() is self.main_branch or group_key.get()
        if not is_ordered or self._unresolved:
            self.allow_changes()
        return self.identify(name, *inputs, "" if is_ordered else _previous_key.get())

    def _shares_main_loop(self, branch: object) -> bool:
        main = self.main_branch
        if isinstance(main, asyncio.Task) and isinstance(branch, asyncio.Task):
            return main.get_loop() is branch.get_loop()
        return False

    def allow_changes(self) -> None:
        """Let the rest of this run differ from the recorded steps without raising `CodeChanged`.

        Call this when the task function may take a new path although its code is the same. For example, a
        step that failed in an earlier attempt has now succeeded.
        """
        self._checks_changes = False

    def find(self, call: Call, key: str, recorded: Mapping[str, models.Step]) -> models.Step | None:
        """Return the step recorded under `key`, or None if `call` is new.

        Raises:
            CodeChanged: An earlier attempt made a different call at the same point in the task function.
        """
        with self._lock:
            self._unresolved -= 1
            self._matched |= {key, call.key}
            if (entry := recorded.get(key)) is not None:
                self._latest_run = max(self._latest_run, entry.detail["run"])
                return entry
            # Whatever follows a new call may depend on its result, so only the first one is checked.
            is_checked, self._checks_changes = self._checks_changes, False
        if is_checked and call.position is not None:
            self._reject_other_call(call, recorded)
        return None

    def is_unreached(self, label: str, recorded: Mapping[str, models.Step]) -> bool:
        """Return True if an earlier run completed a call with `label`, and this run has not reached it."""
        with self._lock:
            if self._keys_by_label is None:
                self._keys_by_label = {}
                for entry in list(recorded.values()):
                    for each in (entry.detail or {}).get("labels", ()) if entry.error is None else ():
                        self._keys_by_label.setdefault(each, []).append(entry.key)
            return not self._matched.issuperset(self._keys_by_label.get(label, ()))

    def _reject_other_call(self, call: Call, recorded: Mapping[str, models.Step]) -> None:
        for entry in recorded.values():
            detail: dict[str, Any] = entry.detail or {}
            # An entry from before the latest matched run belongs to a path that the function has left.
            is_expected = detail.get("position") == call.position and detail["run"] >= self._latest_run
            if is_expected and entry.key not in self._matched and entry.error is None:
                change = (
                    f"{call.name!r} now has a different function or different arguments"
                    if entry.name == call.name
                    else f"it was {entry.name!r} and is now {call.name!r}"
                )
                raise CodeChanged(
                    self._task_id, f"step {call.position} has changed since an earlier attempt: {change}"
                )


def _is_same(one: object, other: object) -> bool:
    """Return True if two values are the same object, or are equal bound methods."""
    return one is other or (hasattr(one, "__self__") and one == other)
