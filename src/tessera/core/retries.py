"""Repeat a call that fails for a short while, such as one that needs a lock.

Why other retry loops are written out: docs/decisions/libraries.md#text-files-and-commands
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")


def retried(
    attempt: Callable[[], T],
    error: type[Exception],
    *,
    gives_up: Callable[[int], bool],
    pause: Callable[[], Any],
) -> T:
    """Call `attempt` until it no longer raises `error`, and call `pause` between tries.

    The error is raised once `gives_up`, which gets the number of failed tries, returns True.
    """
    from tenacity import Retrying, retry_if_exception_type  # imported lazily: it would slow short commands

    return Retrying(
        retry=retry_if_exception_type(error),
        stop=lambda state: gives_up(state.attempt_number),
        sleep=lambda _: pause(),
        reraise=True,
    )(attempt)
