"""The scenarios that `benchmarks.against` counts.

They also run against older commits, so they may use only API that every version has.
"""

from __future__ import annotations

import gc
import json
import os
import random
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path

import tessera
from benchmarks import worker_scenes

MARK = "getloadavg"  # valgrind starts a new count at this libc function, which nothing else calls
BRIEF = {"text": "x" * 280}
RELAXED_TIMES = {"TICK_SECONDS": 60, "SLOW_SECONDS": 60, "TICK_SECONDS_MIN": 5}
WORKER_CALLS = 128


class Count:
    """The work between two valgrind marks."""

    def __init__(self, name: str, calls: int) -> None:
        self._name = name
        self._calls = calls
        self._written_before = 0

    def start(self) -> None:
        """Set the first mark."""
        gc.collect()
        os.getloadavg()
        self._written_before = _written()  # read after the mark, because valgrind itself writes there

    def end(self) -> None:
        """Set the second mark, and print the bytes written."""
        written = _written() - self._written_before
        os.getloadavg()
        print(json.dumps([self._name, self._calls, written]), flush=True)


def count(name: str, calls: int, operation: Callable[[int], object]) -> None:
    """Warm up, then run `operation(number)` `calls` times between two valgrind marks."""
    warmup = max(2, calls // 10)
    for number in range(warmup):
        operation(number)
    counted = Count(name, calls)
    counted.start()
    for number in range(warmup, warmup + calls):
        operation(number)
    counted.end()


def _written() -> int:
    return int(dict(line.split(": ") for line in Path("/proc/self/io").read_text().splitlines())["wchar"])


def tasks(store: tessera.Tessera) -> None:
    """Count single and batch task operations."""
    task = {"queue": "q", "kind": "k", "brief": BRIEF}
    store.define_queue("q", heartbeat_seconds=600, lease_seconds=3_600)

    def pair(number: int) -> None:
        lease = store.claim("q", "w")
        store.submit(lease.task_id, lease.fencing_token, BRIEF, f"key-{number}")

    def pairs(_: int) -> None:
        store.submit_batch(
            {
                "task_id": lease.task_id,
                "fencing_token": lease.fencing_token,
                "output": BRIEF,
                "idempotency_key": lease.task_id,
            }
            for lease in store.claim_batch("q", "w", 100)
        )

    count("enqueue", 200, lambda _: store.enqueue(task))
    count("enqueue_batch of 1,000", 4, lambda _: store.enqueue_batch([task] * 1_000))
    count("claim and submit", 400, pair)
    count("claim and submit in batches of 100", 20, pairs)
    held = store.claim("q", "w")
    count("heartbeat", 200, lambda _: store.heartbeat(held.task_id, held.fencing_token))
    parents = store.claim_batch("q", "w", 12)
    children = [{"brief": {}}] * 100
    count("split into 100", 10, lambda n: store.split(parents[n].task_id, parents[n].fencing_token, children))
    count("cancel of a tree of 100", 10, lambda n: store.cancel(parents[n].task_id, "counted"))
    count("counts", 100, lambda _: store.counts())


def records(store: tessera.Tessera) -> None:
    """Count record writes and searches."""
    rng = random.Random(1)
    words = [f"{rng.getrandbits(32):x}" for _ in range(500)]
    texts = [" ".join(rng.choices(words, k=30)) for _ in range(100)]

    def reflexes(number: int) -> None:
        store.put_records(
            {"store": "tessera.reflexes", "key": f"{number}-{place}", "value": {"trigger": text, "step": {}}}
            for place, text in enumerate(texts)
        )

    count("put_record", 200, lambda n: store.put_record("s", f"key-{n}", {"text": texts[n % 100]}))
    count("put_records of 100", 5, reflexes)
    count("search_nouns", 100, lambda n: store.search_nouns(words[n]))
    count("match_reflex", 30, lambda n: store.match_reflex(words[n]))


def blobs(store: tessera.Tessera) -> None:
    """Count blob writes and reads."""
    contents = [random.Random(number).randbytes(4 << 20) for number in range(5)]
    hashes: list[str] = []
    count("put_blob of 4 MiB", 3, lambda n: hashes.append(store.put_blob(contents[n])))
    count("get_blob of 4 MiB", 3, lambda n: store.get_blob(hashes[n]))


def operations(directory: str) -> None:
    """Count the store's operations."""
    for scenes in (tasks, records, blobs):
        with tessera.open(f"{directory}/{scenes.__name__}.db") as opened:
            scenes(opened)


def submits(directory: str) -> None:
    """Count submits without their claims."""
    with tessera.open(f"{directory}/submits.db") as store:
        store.define_queue("q", heartbeat_seconds=600, lease_seconds=3_600)
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": BRIEF}] * 800)
        results = [
            dict(
                task_id=each.task_id,
                fencing_token=each.fencing_token,
                output=BRIEF,
                idempotency_key=each.task_id,
            )
            for _ in range(8)
            for each in store.claim_batch("q", "w", 100)
        ]
        count("submit", 150, lambda _: store.submit(**results.pop()))
        count("submit_batch of 100", 4, lambda _: store.submit_batch([results.pop() for _ in range(100)]))


def worker(directory: str) -> None:
    """Count steps and tasks through a worker."""
    import_module("tessera.worker")

    # Valgrind is so slow that the worker would otherwise react as if its loop or its store had stalled.
    # The modules that define these constants differ between commits.
    for module in (module for name, module in sys.modules.items() if name.startswith("tessera.worker.")):
        vars(module).update({name: value for name, value in RELAXED_TIMES.items() if name in vars(module)})
    for name, scene in worker_scenes.SCENES.items():
        if scene.over_http or (scene.unit == "typed task" and scene.concurrency > 8):
            continue  # the service is not counted; the other takes minutes, and runs the same code
        counted = Count(name, WORKER_CALLS)
        worker_scenes.run(scene, WORKER_CALLS, directory, counted.start, counted.end)


GROUPS = {"operations": operations, "submits": submits, "worker": worker}

if __name__ == "__main__":
    for group in sys.argv[2:]:
        GROUPS[group](sys.argv[1])
