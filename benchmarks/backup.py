"""Measure how `backup`, `verify` and `restore` grow with the number of files, in CPU time on SQLite.

python -m benchmarks.backup [FILES]
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import apsw

import tessera

FILES = 100_000


def cpu_seconds(call: Callable[[], object]) -> float:
    """Return the CPU time of one call."""
    begun = time.process_time()
    call()
    return time.process_time() - begun


def copy_pages(path: Path) -> None:
    """Copy a file with SQLite's own backup, which verifies nothing."""
    with (
        closing(apsw.Connection(str(path))) as source,
        closing(apsw.Connection(f"{path}.plain")) as target,
        target.backup("main", source, "main") as backup,
    ):
        backup.step()


def measure(directory: Path, files: int) -> dict[str, float]:
    """Fill a new store with small files, and return the seconds of each operation."""
    path = directory / f"{files}.db"
    backup = directory / f"{files}.backup"
    with tessera.open(path) as store:
        for number in range(files):
            store.put_object("traces", f"run-{number}.log", f"Run {number} has finished.".encode())
        seconds = {"backup": cpu_seconds(lambda: store.backup(backup)), "verify": cpu_seconds(store.verify)}
    seconds["restore"] = cpu_seconds(lambda: tessera.restore(backup, directory / f"{files}.restored"))
    return seconds | {"plain copy": cpu_seconds(lambda: copy_pages(path))}


def main() -> None:
    """Compare a store with one that has a tenth of its files."""
    files = int(sys.argv[1]) if len(sys.argv) > 1 else FILES
    with tempfile.TemporaryDirectory(prefix="tessera-backup-") as directory:
        measure(Path(directory), 1)  # imports the modules
        few = measure(Path(directory), files // 10)
        many = measure(Path(directory), files)
    print(f"{'files':10} {files // 10:9,} {files:9,}")
    for name in few:
        print(f"{name:10} {few[name]:7.2f} s {many[name]:7.2f} s {many[name] / few[name]:6.1f} x")


if __name__ == "__main__":
    main()
