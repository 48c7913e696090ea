"""Polling for conditions, with a timeout that is long enough for slow machines."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import TypeVar

Found = TypeVar("Found")
TIMEOUT_SECONDS = float(os.environ.get("TESSERA_TEST_PATIENCE", "300"))


def until(condition: Callable[[], Found], what: str, seconds: float = TIMEOUT_SECONDS) -> Found:
    """Poll `condition` and return its first true value. On timeout, raise `AssertionError` naming `what`."""
    end = time.monotonic() + seconds
    pause = 0.05
    while not (found := condition()):
        if time.monotonic() > end:
            raise AssertionError(f"waited {seconds:.0f} s for {what}")
        time.sleep(pause)
        pause = min(1.2 * pause, 0.3)  # many conditions start a process
    return found
