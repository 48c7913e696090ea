"""Access to the clock and to random numbers, kept in one place so that tests can replace them.

Only entry points call `real_runtime`, and they pass the result on. Timers of the event loop and timeouts of
`threading` need no runtime, because a simulation replaces their clock.

Tests can also use the runtime to simulate a crash at a named point in the code.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from weakref import WeakSet

from tessera.core.system.fork_detection import after_fork, notice_fork


@dataclass(frozen=True, slots=True)
class Runtime:
    """The sources of time and randomness that a store uses, plus a hook that lets tests simulate a crash."""

    now_us: Callable[[], int]  # wall clock in microseconds since 1970; can jump
    elapsed_us: Callable[[], int]  # monotonic clock in microseconds
    sleep: Callable[[float], None]  # takes seconds
    uniform: Callable[[float, float], float]
    token: Callable[[], str]  # returns a new bearer secret with 32 random bytes
    new_id: Callable[[str], str]  # takes a prefix and returns an id that sorts by creation time
    crash_point: Callable[[str], object]  # marks a named crash point; a no-op in production
    scripted: bool = False  # use `now_us` even if the database has its own clock


def real_runtime() -> Runtime:
    """Return the runtime that uses the real clock and real randomness.

    To simulate a crash, set the environment variable TESSERA_CRASH_AT to a name that the code passes to
    `runtime.crash_point()`, such as `alerts.written`. The process then exits at that call.
    """
    at = os.environ.get("TESSERA_CRASH_AT")
    return Runtime(
        now_us=lambda: time.time_ns() // 1_000,
        elapsed_us=lambda: time.monotonic_ns() // 1_000,
        sleep=time.sleep,
        uniform=random.SystemRandom().uniform,
        token=_token,
        new_id=_id_generator(),
        crash_point=_crash_at(at) if at else len,  # `len` does nothing, at a tenth of a function's cost
    )


def runtime_of(transport: object) -> Runtime:
    """Return a transport's runtime, or the real one if it has none, as an application's own may not."""
    return getattr(transport, "runtime", None) or real_runtime()


def _token() -> str:
    import secrets  # imported lazily: most programs never create a key

    return secrets.token_urlsafe(32)


# A forked child inherits its parent's random state. Without reseeding, two children that claim in the same
# millisecond would generate the same id and be given the same lease.
_generators: WeakSet[random.Random] = WeakSet()


def _reseed() -> None:
    for generator in _generators:
        generator.seed(os.urandom(32))


after_fork(_reseed)


def _id_generator() -> Callable[[str], str]:
    """Return a function that generates prefixed UUIDv7 ids in hex (RFC 9562 §5.7).

    Each id has 48 bits of milliseconds, a 12-bit counter within the millisecond, and 62 random bits.
    """
    generator = random.Random(os.urandom(32))  # noqa: S311 - ids are not secrets
    _generators.add(generator)
    last_ms = 0
    count = 0

    def new_id(prefix: str) -> str:
        nonlocal last_ms, count
        notice_fork()
        now_ms = time.time_ns() // 1_000_000
        if now_ms > last_ms:
            last_ms = now_ms
            count = 0
        else:
            count += 1
            if count > 0xFFF:  # the counter is full, so borrow from the next millisecond
                last_ms += 1
                count = 0
        head = last_ms << 16 | 0x7000 | count  # 7 is the UUID's version
        tail = 1 << 63 | generator.getrandbits(62)  # the top bits 10 are its variant
        return prefix + (head << 64 | tail).to_bytes(16).hex()

    return new_id


def _crash_at(setting: str) -> Callable[[str], None]:
    """Return a hook that exits the process without cleanup when a named crash point is reached.

    `setting` is the crash point's name. With the form `name:n`, the process exits the nth time that the point
    is reached.
    """
    name, _, nth = setting.partition(":")
    left = int(nth or 1)

    def reach(point: str) -> None:
        nonlocal left
        if point == name:
            left -= 1
            if left == 0:
                os._exit(137)  # the status that a shell reports after SIGKILL

    return reach
