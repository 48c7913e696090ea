"""Measure erasing records on SQLite, and the longest wait of another process that keeps writing.

python -m benchmarks.erase_data
"""

from __future__ import annotations

import multiprocessing
import random
import tempfile
import time
from pathlib import Path
from typing import Any

import tessera

CASES = ((10_000, 0), (100_000, 0), (10_000, 120))  # records per tenant, and MiB of other data


def keep_writing(path: Path, started: Any, stop: Any, longest: Any) -> None:
    """Enqueue tasks until `stop` is set, and keep the seconds of the slowest call in `longest`."""
    with tessera.open(path) as store:
        store.define_queue("q")
        started.set()
        while not stop.wait(0.002):
            start = time.perf_counter()
            store.enqueue(queue="q", kind="k", brief={})
            longest.value = max(longest.value, time.perf_counter() - start)


def fill(store: tessera.Tessera, records: int, mebibytes: int) -> None:
    """Write the records of two tenants, and some blobs."""
    for first in range(0, records, 50):
        store.put_records(
            {"store": "s", "key": f"{tenant}:{number}", "value": f"invoice {number} of {tenant}"}
            for number in range(first, first + 50)
            for tenant in ("walrus", "otter")
        )
    for _ in range(mebibytes):
        store.put_blob(random.randbytes(1 << 20))


def measure(store: tessera.Tessera, path: Path) -> None:
    """Erase one tenant beside a writer, and print the figures."""
    context = multiprocessing.get_context("spawn")
    started = context.Event()
    stop = context.Event()
    longest = context.Value("d")
    writer = context.Process(target=keep_writing, args=(path, started, stop, longest), daemon=True)
    writer.start()
    started.wait()
    start = time.perf_counter()
    erased = store.erase_records("s", prefix="walrus:", purge=False).erased
    seconds = time.perf_counter() - start
    wait = longest.value
    assert store.erase_records("s", prefix="walrus:").purged
    stop.set()
    writer.join()
    content = path.read_bytes()
    assert b"walrus" not in content
    print(
        f"{erased:,} records in {seconds:.1f} s, longest wait {wait:.2f} s; "
        f"with the purge of {len(content) >> 20} MiB, {longest.value:.2f} s"
    )


def main() -> None:
    """Run each case on a new store."""
    for records, mebibytes in CASES:
        with tempfile.TemporaryDirectory(prefix="tessera-erase-") as directory:
            path = Path(directory) / "store.db"
            with tessera.open(path) as store:
                fill(store, records, mebibytes)
                measure(store, path)


if __name__ == "__main__":
    main()
