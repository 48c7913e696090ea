"""Poll until a condition holds or a timeout passes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

POLL_SECONDS: Final = 1.0  # the longest sleep, so that changes by other processes are noticed quickly
Result = TypeVar("Result")


def poll_until(
    poll: Callable[[], Result],
    pause: Callable[[Result], float | None],
    within: float | None,
    runtime: Runtime,
) -> Result:
    """Call `poll` repeatedly, and return its last result.

    Each result is passed to `pause`, which returns the seconds to sleep before the next call, or None to
    stop. Polling also stops after `within` seconds, unless `within` is None.
    """
    start_us = runtime.elapsed_us()
    while True:
        result = poll()
        seconds = pause(result)
        spent = (runtime.elapsed_us() - start_us) / SECOND_US
        if seconds is None or (within is not None and spent >= within):
            return result
        left = POLL_SECONDS if within is None else within - spent
        runtime.sleep(min(seconds, POLL_SECONDS, left))
