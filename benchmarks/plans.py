"""Measure the processor time and memory that it takes to read and store plans of increasing size.

python -m benchmarks.plans [ITEMS ...]

Each plan has two phases of equal size, and the second waits for the first. It is stored twice.
"""

from __future__ import annotations

import sys
import tempfile
import time
from pathlib import Path

import psutil

import tessera
from tessera.plans import reading, storing, tasks

SIZES = (2_000, 20_000)


def text_of(items: int) -> str:
    """Return a spec-kit plan."""
    lines = [f"- [ ] T{n:05} [P] Write module {n}\n" for n in range(items)]
    half = items // 2
    return "".join(["## Phase 1: Setup\n", *lines[:half], "\n## Phase 2: Foundational\n", *lines[half:]])


def measure(directory: Path, items: int) -> str:
    """Return a line with the results for one size."""
    (path := directory / "tasks.md").write_text(text_of(items))
    row = f"{items:7,} items"
    with tessera.open(str(directory / "store.db")) as store:
        store.define_queue("tasks")
        for run in ("store", "store again"):
            start = time.process_time()
            planned = tasks.of(reading.read(path), "tasks")
            read_at = time.process_time()
            storing.store(store, planned)
            row += f"   read {read_at - start:5.2f} s   {run} {time.process_time() - read_at:5.2f} s"
        edges = sum(len(task.request.get("depends_on", ())) for task in planned)
        return f"{row}   {edges:7,} dependencies {psutil.Process().memory_info().rss >> 20:4} MiB"


def main() -> None:
    """Measure each size."""
    for items in [int(size) for size in sys.argv[1:]] or SIZES:
        with tempfile.TemporaryDirectory() as directory:
            sys.stdout.write(f"{measure(Path(directory), items)}\n")


if __name__ == "__main__":
    main()
