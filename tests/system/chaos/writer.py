"""A process that generates events as fast as it can, with single and batch operations.

python -m tests.system.chaos.writer STORE NAME EVENTS
"""

from __future__ import annotations

import random
import sys
import zlib
from concurrent.futures import ThreadPoolExecutor

import tessera

THREADS = 4


def write(store: tessera.Tessera, name: str, events: int) -> None:
    """Generate at least `events` events by enqueuing, claiming and submitting tasks."""
    rng = random.Random(zlib.crc32(name.encode()))
    written = 0
    while written < events:
        size = rng.choice((1, 1, 3, 10))
        store.enqueue_batch([{"queue": "log", "kind": "k", "brief": {}}] * size)
        leases = store.claim_batch("log", name, size)
        for lease in leases:
            store.submit(lease.task_id, lease.fencing_token, {}, f"{lease.task_id}:{lease.fencing_token}")
        written += size + 2 * len(leases)


def main(url: str, name: str, events: int) -> None:
    """Write from several threads that share one store handle."""
    with tessera.open(url) as store, ThreadPoolExecutor(THREADS) as pool:
        for done in [pool.submit(write, store, f"{name}.{n}", events // THREADS) for n in range(THREADS)]:
            done.result()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
