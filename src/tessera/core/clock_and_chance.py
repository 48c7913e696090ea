"""Time, chance and crash points, as they are handed to everything else. Nothing else imports a clock or a
random source.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from weakref import WeakSet


@dataclass(frozen=True, slots=True)
class Runtime:
    """What a store learns from outside: time, chance, and where a test ends the process."""

    now_us: Callable[[], int]  # wall clock, microseconds since 1970; may jump
    elapsed_us: Callable[[], int]  # monotonic, from any start; never jumps
    sleep: Callable[[float], None]  # seconds
    uniform: Callable[[float, float], float]
    token: Callable[[], str]  # a fresh bearer secret of 32 random bytes
    new_id: Callable[[str], str]  # prefix -> an id that sorts by creation
    reach: Callable[[str], object]  # a named crash point; nothing in production
    scripted: bool = False  # whether now_us counts also for a store that has a clock of its own


def real_runtime() -> Runtime:
    """Real clock, real chance, and the crash point that TESSERA_CRASH_AT names, if any."""
    at = os.environ.get("TESSERA_CRASH_AT")
    return Runtime(
        now_us=lambda: time.time_ns() // 1_000,
        elapsed_us=lambda: time.monotonic_ns() // 1_000,
        sleep=time.sleep,
        uniform=random.SystemRandom().uniform,
        token=_token,
        new_id=_ids(),
        reach=_dies_at(at) if at else len,  # which does nothing, at a tenth of a Python function's cost
    )


def _token() -> str:
    import secrets  # here, for most programs make no key

    return secrets.token_urlsafe(32)


# A forked child has its parent's state and would draw the same ids, so that two children that claim in one
# millisecond would be told of one lease: each begins anew.
_chances: WeakSet[random.Random] = WeakSet()


def _draw_anew() -> None:
    for chance in _chances:
        chance.seed(os.urandom(32))


os.register_at_fork(after_in_child=_draw_anew)


def _ids() -> Callable[[str], str]:
    """UUIDv7 in hex (RFC 9562 §5.7): 48 bits of milliseconds, a 12-bit count within one, 62 random bits."""
    chance = random.Random(os.urandom(32))  # noqa: S311 - ids are names, not secrets
    _chances.add(chance)
    last_ms, count = 0, 0

    def new_id(prefix: str) -> str:
        nonlocal last_ms, count
        now_ms = time.time_ns() // 1_000_000
        if now_ms > last_ms:
            last_ms, count = now_ms, 0
        elif (count := count + 1) > 0xFFF:
            last_ms, count = last_ms + 1, 0
        head, tail = last_ms << 16 | 0x7000 | count, 1 << 63 | chance.getrandbits(62)
        return prefix + (head << 64 | tail).to_bytes(16).hex()

    return new_id


def _dies_at(setting: str) -> Callable[[str], None]:
    """`name[:nth]`: die like a power cut would, without clean-up, at the nth time that point is reached."""
    name, _, nth = setting.partition(":")
    left = int(nth or 1)

    def reach(point: str) -> None:
        nonlocal left
        if point == name:
            left -= 1
            if left == 0:
                os._exit(137)

    return reach
