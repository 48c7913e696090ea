"""Decide which calls may run in the clean-up of a task that has failed because its worker kept crashing.

A *clean-up task* replays the failed task's function. Recorded calls (steps and waits) return their results,
and the first new call raises `TaskCrashed`. Only the calls in `except`, `finally` and `with` blocks then run.
A *branch* is one asyncio task or thread of the function.

Why: docs/decisions/waits.md#a-crash-is-raised-in-the-clean-up
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from itertools import takewhile
from types import FrameType
from typing import Final

from tessera import models
from tessera.durable.errors import TaskCrashed
from tessera.durable.history.calls import Branch, Call
from tessera.durable.history.entries import CLEANING, Abandoned
from tessera.durable.history.journal import Journal
from tessera.durable.history.log import History
from tessera.durable.running import control_flow
from tessera.worker import reports
from tessera.worker.children import causes

# A function that keeps catching the exception is cancelled after this many calls.
SAME_CALLS_MAX: Final = 100
CALLS_MAX: Final = 20_000
LOST_REPLAYS_MAX: Final = 2  # crashes of the clean-up itself; another task may have caused one
_RAISING: Final = "crashed"  # the key of a row that says that this clean-up raises `TaskCrashed`


class Crash:
    """Raises `TaskCrashed` in place of every new call, except those that its handlers make."""

    def __init__(self, reason: str, on_cancel: Callable[[], None]) -> None:
        """`on_cancel` is called for each cancelled call, to halt a function that ignores even that."""
        self._reason = reason
        self._on_cancel = on_cancel
        self._refused: Counter[object] = Counter()
        self._refusal_count = 0
        self._latest: dict[Branch, TaskCrashed] = {}
        self._handled: dict[object, TaskCrashed | None] = {}  # by a handler's branch and position

    @classmethod
    def of(
        cls, history: History, journal: Journal, lease: models.Lease, on_cancel: Callable[[], None]
    ) -> Crash | None:
        """Prepare a run of a clean-up task. Return None if it has to raise a cancellation instead."""
        marker = history.cancellation
        if marker is None or not marker.output.get("crashed"):
            return None
        if CLEANING in journal.stored and _RAISING not in journal.stored:  # version 0.5 has begun it
            return None
        journal.add({"key": _RAISING, "name": _RAISING, "kind": "internal"})
        has_begun = CLEANING in journal.stored or marker is not history.entries[-1]
        if not has_begun and lease.attempts - lease.failures > LOST_REPLAYS_MAX:
            _step_back(history, lease)
        return cls(marker.output["reason"], on_cancel)

    def is_handler(self, call: Call) -> bool:
        """Return True if the call that is being made cleans up. A handler in a loop does so only once."""
        if not self._refusal_count:
            return False
        handled = causes(call.handling) if call.handling else ()
        crash = next((cause for cause in handled if isinstance(cause, TaskCrashed)), None)
        frames = _own_frames()
        if not (crash or call.is_cleanup or any(map(control_flow.is_closing, frames))):
            return False
        position = call.branch, *((frame.f_code, frame.f_lineno) for frame in frames)
        occasion = crash or self._latest.get(call.branch)
        return self._handled.setdefault(position, occasion) is occasion

    def may_run(self, call: Call) -> bool:
        """Return True if a call cleans up, and does not try a refused step again."""
        return call.is_cleanup and (call.kind != "step" or _work(call) not in self._refused)

    def refusal(self, call: Call) -> BaseException | None:
        """Return the exception to raise for a call, or None if it has an outcome or may run."""
        if call.end and (call.kind == "step" or not isinstance(call.end.event, Abandoned)):
            return None
        if self.may_run(call):
            return None
        work = _work(call)
        self._refused[work] += 1
        self._refusal_count += 1
        if self._refused[work] > SAME_CALLS_MAX or self._refusal_count > CALLS_MAX:
            self._on_cancel()
            return asyncio.CancelledError()
        self._latest[call.branch] = TaskCrashed(self._reason)
        return self._latest[call.branch]


def _work(call: Call) -> object:
    """Return what identifies a repeat of the same call."""
    return call.name, call.code, call.inputs.exact


def _own_frames() -> list[FrameType]:
    """Return the application's frames in the running branch."""
    frames = takewhile(lambda frame: control_flow.package_of(frame) != "asyncio", control_flow.stack())
    return [frame for frame in frames if control_flow.package_of(frame) != "tessera"]


def _step_back(history: History, lease: models.Lease) -> None:
    """Raise the crash at the last recorded call, because the code after it also crashes the clean-up."""
    ends = [record.end for record in history.inside("") if record.end and record.identity.kind != "timer"]
    if last := max(ends, key=lambda entry: entry.index, default=None):
        text = "%s: the code after %r keeps crashing outside a step, so the clean-up starts at that call"
        reports.log.warning(text, lease.task_id, last.name)
        history.withdraw(last.bit)
