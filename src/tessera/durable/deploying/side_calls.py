"""Use the store's own connections while the caller holds one of the application's.

Behind a pooler, a second connection may not be free until the caller commits. So such a call runs in another
thread, and the caller waits for it only briefly.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any, Final, TypeVar

from tessera.core.errors import Unavailable

T = TypeVar("T")

SIDE_CALL_SECONDS_MAX: Final = 2


class SideCalls:
    """Runs calls that the caller can do without. While one is overdue, no other starts."""

    def __init__(self) -> None:
        self._overdue: Future[Any] | None = None

    def attempt(self, function: Callable[[], T]) -> T | None:
        """Return the function's result, or None if the store does not respond in time."""
        if self._overdue is not None and not self._overdue.done():
            return None
        future: Future[T | None] = Future()
        threading.Thread(
            target=_run_side_call, args=(function, future), name="tessera-side-call", daemon=True
        ).start()
        if wait([future], SIDE_CALL_SECONDS_MAX).done:
            return future.result()
        self._overdue = future
        return None


def _run_side_call(function: Callable[[], T], future: Future[T | None]) -> None:
    try:
        future.set_result(function())
    except Exception as error:
        if isinstance(error, Unavailable) and not error.permanent:
            future.set_result(None)
        else:
            future.set_exception(error)
