"""Notice that the machine was paused, as when a laptop sleeps or a virtual machine is moved."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tessera.core.awake_time import without_pauses
from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime


@contextmanager
def watching_for_pauses() -> Iterator[Callable[[], bool]]:
    """Yield a function that returns True once the wall clock has advanced while this process did not run."""
    with without_pauses(real_runtime()) as runtime:

        def lead_us() -> int:
            return runtime.now_us() - runtime.elapsed_us()

        initial_us = lead_us()
        yield lambda: lead_us() - initial_us > SECOND_US
