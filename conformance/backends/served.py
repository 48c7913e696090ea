"""Run `tessera serve` with a wall clock that the suite can advance.

python -m conformance.backends.served STORE CLOCK [SLOWNESS]

Leases expire by the wall clock, so tests can advance it instead of sleeping. CLOCK is a shared 8-byte file
that holds the offset in microseconds. SLOWNESS slows the clock by that factor, so that short leases outlast a
test's calls on a slow store or a busy machine.
"""

from __future__ import annotations

import mmap
import sys
from dataclasses import replace
from pathlib import Path

import tessera
from tessera.core.runtime import Runtime, real_runtime


class Clock:
    """A clock offset in a memory-mapped file, shared by the suite and the service."""

    def __init__(self, path: Path) -> None:
        if not path.exists():
            path.write_bytes(bytes(8))
        with path.open("r+b") as file:
            self._shared = mmap.mmap(file.fileno(), 8)

    @property
    def ahead_us(self) -> int:
        """The offset of the service's clock from the system clock, in microseconds."""
        return int.from_bytes(self._shared[:], "big", signed=True)

    def push(self, seconds: float) -> None:
        """Advance the clock by `seconds`. A negative value moves it back."""
        self._shared[:] = (self.ahead_us + int(seconds * 1_000_000)).to_bytes(8, "big", signed=True)


def shifted_runtime(clock: str, slowness: str) -> Runtime:
    """Return a runtime whose clocks run slowly, and whose wall clock includes the offset in `clock`."""
    pushed, real = Clock(Path(clock)), real_runtime()
    began, slower = real.now_us(), int(slowness)

    def now_us() -> int:
        return began + (real.now_us() - began) // slower + pushed.ahead_us

    return replace(real, now_us=now_us, elapsed_us=lambda: real.elapsed_us() // slower, scripted=True)


def print_url(url: str) -> None:
    """Report the service's URL to the suite."""
    sys.stdout.write(f"{url}\n")
    sys.stdout.flush()


def main(store: str, clock: str, slowness: str = "1") -> None:
    """Serve on a free loopback port until SIGTERM. The first line of output is the URL."""
    tessera.serve(started=print_url, runtime=shifted_runtime(clock, slowness), store=store, port=0)


if __name__ == "__main__":
    main(*sys.argv[1:])
