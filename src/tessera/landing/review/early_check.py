"""Run a branch's check while its reviewer agent works.

The check's result is stored, so the merge queue need not repeat it. Only the merge queue decides by it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from functools import partial

from tessera.landing.merging.candidate import Candidate

# The arguments are a branch, `is_cancelled` and `is_too_late`. The result is True if the check fails.
Check = Callable[[Candidate, Callable[[], bool], Callable[[], bool]], bool]


class CheckFailed(Exception):
    """The branch's check has failed, so the rest of its review would be wasted."""


class EarlyCheck:
    """One check of a branch in a background thread. The caller must call `close`."""

    def __init__(self, check: Check, candidate: Candidate) -> None:
        self._check = check
        self._candidate = candidate
        self._is_cancelled = threading.Event()
        self._is_closed = threading.Event()
        self._thread = ThreadPoolExecutor(1, "early-check")
        self._has_failed: Future[bool] | None = None

    def start(self) -> None:
        """Run the check as soon as the merge queue is idle."""
        check = partial(self._check, self._candidate, self._is_cancelled.is_set, self._is_closed.is_set)
        self._has_failed = self._thread.submit(copy_context().run, check)

    def require_no_failure(self) -> None:
        """Raise `CheckFailed` if the check has failed by now."""
        if self._has_failed and self._has_failed.done() and self._has_failed.result():
            raise CheckFailed

    def close(self, *, is_needed: bool) -> None:
        """Wait for a running check if it `is_needed`, or else stop it."""
        self._is_closed.set()
        if not is_needed:
            self._is_cancelled.set()
        self._thread.shutdown()
