"""A fake clock, and a temporary store that can use it."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.opening import LocalTransport, open


@dataclass
class World:
    """A deterministic runtime for tests, with a manual clock, constant randomness and sequential ids.

    Attributes:
        now_us: The wall clock, in microseconds since the Unix epoch.
        elapsed_us: The monotonic clock, in microseconds.
        u: The value of every random draw, from 0 to 1. It is scaled to the requested range.
        reached: The crash points passed so far: named places in the code where tests can inject a crash.
    """

    now_us: int = 1_800_000_000_000_000
    elapsed_us: int = 0
    u: float = 1.0
    reached: list[str] = field(default_factory=list)
    _numbers: Iterator[int] = field(default_factory=lambda: count(1))

    def pass_seconds(self, seconds: float) -> None:
        """Advance the fake clock, for every store that was opened with this `World`.

        Args:
            seconds: The time to add. A negative value sets the wall clock back and leaves the monotonic clock
                unchanged.
        """
        self.now_us += int(seconds * SECOND_US)
        self.elapsed_us += max(0, int(seconds * SECOND_US))

    def runtime(self) -> Runtime:
        """Return the fake clock and randomness as a `Runtime`. Sleeping advances the clock instantly.

        Returns:
            A value for the `runtime` argument of `tessera.open`, `Worker` or `Client`.
        """
        return Runtime(
            now_us=lambda: self.now_us,
            elapsed_us=lambda: self.elapsed_us,
            sleep=self.pass_seconds,
            uniform=lambda low, high: low + (high - low) * self.u,
            token=lambda: f"secret-{next(self._numbers):08d}",
            new_id=lambda prefix: f"{prefix}{next(self._numbers):08d}",
            crash_point=self.reached.append,
            scripted=True,
        )


@contextmanager
def temporary_store(world: World | None = None) -> Iterator[Tessera]:
    """Open a new store in a temporary directory, which is deleted on exit.

    Args:
        world: A fake clock for the store. Defaults to real time.

    Yields:
        The store, with all permissions.

    Raises:
        AssertionError: On exit, the store's task counters differ from a recount.

    Example:
        with temporary_store() as store:
            store.define_queue("mail")
            store.enqueue(queue="mail", kind="send", brief={})
            assert store.backlog("mail").ready == 1
    """
    from tessera.testing.inbox import TemporaryInbox  # imported lazily: it loads the queue's operations

    with tempfile.TemporaryDirectory(prefix="tessera-") as directory:
        path = str(Path(directory) / "store.db")
        with open(path, runtime=world.runtime() if world else None) as store:
            assert isinstance(store.door, LocalTransport)
            with closing(TemporaryInbox(store.door.engine)) as inbox:
                store.door.test_inbox = inbox
                yield store
            assert store.counts(recount=True).agree, "the store's counters differ from a recount"
