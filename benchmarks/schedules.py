"""Measure how the cost of a reap grows with the number of schedules that are due together.

Usage: python -m benchmarks.schedules [URL of an empty store]. Linear cost gives a ratio of about 1.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

import tessera
from tessera.core.runtime import Runtime
from tessera.storage.port import Transaction
from tessera.testing import World

SIZES = (100, 1_000, 10_000)
COPIES_PER_TRANSACTION = 400


def define_copies(store: tessera.Tessera, names: Sequence[str], **settings: Any) -> None:
    """Define many schedules with the same settings, in a few large transactions."""
    if not names:
        return
    store.define_schedule(names[0], **settings)

    def copy(batch: Sequence[str], tx: Transaction, runtime: Runtime) -> None:
        original = tx.one("schedule_named", name=names[0])
        tx.save_all("save_schedule", [replace(original, name=name) for name in batch])

    for first in range(1, len(names), COPIES_PER_TRANSACTION):
        store.door._engine.submit(partial(copy, names[first : first + COPIES_PER_TRANSACTION])).result()


def main() -> None:
    """Print the time per schedule at each size, and its ratio to that of the smallest size."""
    world = World()
    with tempfile.TemporaryDirectory(prefix="tessera-schedules-") as directory:
        url = sys.argv[1] if len(sys.argv) > 1 else str(Path(directory) / "store.db")
        with tessera.open(url, runtime=world.runtime()) as store:
            baseline = 0.0
            for size in SIZES:
                queue = store.define_queue(f"queue-{size}").name
                names = [f"{queue}-{number}" for number in range(size)]
                define_copies(store, names, task={"queue": queue, "kind": "k", "brief": {}}, every_seconds=60)
                world.pass_seconds(60)
                start = time.perf_counter()
                assert store.reap() == size
                each = (time.perf_counter() - start) / size
                baseline = baseline or each
                print(f"{size:6,} schedules: {each * 1e6:5.0f} µs each, ratio {each / baseline:.2f}")
                define_copies(store, names, paused=True)


if __name__ == "__main__":
    main()
