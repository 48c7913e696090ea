"""The table of operations that take or touch many rows, and the sizes at which each is tested."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from math import inf

from tests.system.sizes.queue_fixture import QueueFixture

LONG = os.environ.get("TESSERA_LONG") == "1"
SIZES = (0, 1, 9, 300)
ENGINES = ("sqlite", "postgres", "d1")
Check = Callable[[QueueFixture, int], None]


@dataclass(frozen=True)
class Case:
    """A check that takes a size. Outside `minimum` and `maximum` it must fail with an error matching
    `error`.
    """

    check: Check
    operations: tuple[str, ...]
    minimum: int
    maximum: int | None
    error: str | None
    slow_from: Mapping[str, int]

    @property
    def sizes(self) -> list[int]:
        """The standard sizes, the maximum and, if the maximum is enforced, the first size above it."""
        if self.maximum is None:
            return list(SIZES)
        return sorted({*SIZES, self.maximum, self.maximum + (self.error is not None)})

    def accepts(self, size: int) -> bool:
        """Return True if the operation must succeed at this size."""
        too_large = self.error is not None and self.maximum is not None and size > self.maximum
        return size >= self.minimum and not too_large

    def sizes_on(self, engine: str) -> list[int]:
        """Return the sizes to run, which are all of them on SQLite or with TESSERA_LONG=1.

        Otherwise, the other engines skip invalid sizes, because validation does not depend on the engine, and
        sizes from `slow_from` upwards. D1, where every round trip is costly, runs only the largest remaining
        size.
        """
        if LONG or engine == "sqlite":
            return self.sizes
        sizes = [size for size in self.sizes if self.accepts(size) and size < self.slow_from.get(engine, inf)]
        return sizes[-1:] if engine == "d1" else sizes


CASES: list[Case] = []


def case(
    *operations: str,
    minimum: int = 0,
    maximum: int | None = None,
    error: str | None = None,
    slow_from: Mapping[str, int] | None = None,
) -> Callable[[Check], Check]:
    """Add a check to the table. `error` is a pattern for the error message, usually the name of the field."""

    def add(check: Check) -> Check:
        CASES.append(Case(check, operations, minimum, maximum, error, slow_from or {}))
        return check

    return add
