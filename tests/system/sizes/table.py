"""The table of operations that take or touch many rows, and the sizes at which each is tested."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from math import inf

from tests.system.sizes.scene import Scene

LONG = os.environ.get("TESSERA_LONG") == "1"
SIZES = (0, 1, 9, 300)
ENGINES = ("sqlite", "postgres", "d1")
Check = Callable[[Scene, int], None]


@dataclass(frozen=True)
class Case:
    """A check that takes a size. Outside `minimum` and `maximum` it must be refused with `refusal`."""

    check: Check
    operations: tuple[str, ...]
    minimum: int
    maximum: int | None
    refusal: str | None
    slow_from: Mapping[str, int]

    @property
    def sizes(self) -> list[int]:
        """The standard sizes, the maximum and, if the maximum is enforced, the first size above it."""
        if self.maximum is None:
            return list(SIZES)
        return sorted({*SIZES, self.maximum, self.maximum + (self.refusal is not None)})

    def accepts(self, size: int) -> bool:
        """Whether the operation must succeed at this size."""
        too_large = self.refusal is not None and self.maximum is not None and size > self.maximum
        return size >= self.minimum and not too_large

    def sizes_on(self, engine: str) -> list[int]:
        """The sizes to run: all of them on SQLite or with TESSERA_LONG=1.

        Otherwise the other engines omit the refusals, which do not depend on the engine, and the sizes from
        `slow_from`. D1, where every round trip is costly, runs only the largest size that is left.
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
    refusal: str | None = None,
    slow_from: Mapping[str, int] | None = None,
) -> Callable[[Check], Check]:
    """Add a check to the table. `refusal` is a pattern for the error, usually the name of the field."""

    def add(check: Check) -> Check:
        CASES.append(Case(check, operations, minimum, maximum, refusal, slow_from or {}))
        return check

    return add
