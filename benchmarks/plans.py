"""Measure the processor time and memory that it takes to read and store plans of increasing size.

python -m benchmarks.plans [ITEMS ...]

One plan has two phases of equal size, and the second waits for the first. The others have a section with two
steps, a todo or an XML element for each task. Each plan is stored twice.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Callable
from itertools import product
from pathlib import Path

import psutil

import tessera
from tessera.plans import importer, storing, tasks

SIZES = (2_000, 20_000)


def phases(items: int) -> str:
    """Return a spec-kit plan."""
    lines = [f"- [ ] T{n:05} [P] Write module {n}\n" for n in range(items)]
    half = items // 2
    return "".join(["## Phase 1: Setup\n", *lines[:half], "\n## Phase 2: Foundational\n", *lines[half:]])


def sections(items: int) -> str:
    """Return a plan of numbered sections."""
    section = "## Task {0}: Write module {0}\n- [ ] Step 1: Test\n- [ ] Step 2: Implement\n"
    return "# Modules\nKeep them small.\n" + "".join(map(section.format, range(1, items + 1)))


def todos(items: int) -> str:
    """Return a Cursor plan."""
    todo = "  - id: m{0}\n    content: Write module {0}\n"
    return "---\ntodos:\n" + "".join(map(todo.format, range(items))) + "---\n# Modules\n"


def elements(items: int) -> str:
    """Return a GSD plan."""
    return "".join(map("<task>\n<name>Write module {0}</name>\n</task>\n\n".format, range(items)))


def measure(directory: Path, text_of: Callable[[int], str], items: int) -> str:
    """Return a line with the results for one size."""
    (path := directory / "tasks.md").write_text(text_of(items))
    row = f"{text_of.__name__:8} {items:7,} items"
    with tessera.open(str(directory / "store.db")) as store:
        store.define_queue("tasks")
        for run in ("store", "store again"):
            start = time.process_time()
            plan = importer.read_plan(path)
            planned = tasks.of(plan, "tasks")
            read_at = time.process_time()
            storing.store(store, plan, planned, "tasks")
            row += f"   read {read_at - start:5.2f} s   {run} {time.process_time() - read_at:5.2f} s"
        edges = sum(len(task.request.get("depends_on", ())) for task in planned)
        return f"{row}   {edges:7,} dependencies {psutil.Process().memory_info().rss >> 20:4} MiB"


def main() -> None:
    """Measure each size."""
    sizes = [int(size) for size in sys.argv[1:]] or SIZES
    for items, text_of in product(sizes, (phases, sections, todos, elements)):
        with tempfile.TemporaryDirectory() as directory:
            sys.stdout.write(f"{measure(Path(directory), text_of, items)}\n")


if __name__ == "__main__":
    main()
