"""A workload of eight threads that enqueue, claim and submit through one store, so that they share commits.

Each thread records its responses on disk and resumes from them after a crash.

    python threaded_workload.py STORE DIRECTORY
"""

from __future__ import annotations

import json
import os
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec

import tessera

THREADS = 8
TASKS_EACH = 12
TASKS = {f"t-{number}-{n}" for number in range(THREADS) for n in range(TASKS_EACH)}


class WorkloadThread:
    """One thread's share of the workload, with the file that records its responses."""

    def __init__(self, store: tessera.Tessera, directory: str, number: int) -> None:
        self._store = store
        self._number = number
        self._file = Path(directory) / f"responses-{number}"
        self._responses = dict(recorded_responses(self._file))

    def work(self) -> None:
        store = self._store
        for n in range(TASKS_EACH):
            name = f"{self._number}-{n}"
            spec = dict(queue="q", kind="k", brief={"n": n}, task_id=f"t-{name}")
            self._step(f"enqueue {name}", lambda spec=spec: store.enqueue(spec))
            lease = self._step(
                f"claim {name}", lambda key=f"c-{name}": store.claim("q", "w", idempotency_key=key)
            )
            held = lease["task_id"], lease["fencing_token"]
            self._step(f"submit {name}", lambda held=held, key=f"s-{name}": store.submit(*held, {}, key))

    def _step(self, name: str, action: Callable[[], Any]) -> Any:
        if name not in self._responses:
            self._responses[name] = msgspec.to_builtins(action())
            with self._file.open("a", encoding="utf-8") as file:
                file.write(json.dumps([name, self._responses[name]]) + "\n")
                file.flush()
                os.fsync(file.fileno())
        return self._responses[name]


def recorded_responses(file: Path) -> Iterator[tuple[str, Any]]:
    """Yield the step names and responses that a thread recorded, in order."""
    if file.exists():
        os.truncate(file, file.read_bytes().rfind(b"\n") + 1)  # the kill can cut off the last line
        for line in file.read_text(encoding="utf-8").splitlines():
            name, response = json.loads(line)
            yield name, response


def run(path: str, directory: str) -> None:
    """Run all threads to completion."""
    with tessera.open(path) as store:
        store.define_queue("q")
        threads = [
            threading.Thread(target=WorkloadThread(store, directory, number).work)
            for number in range(THREADS)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


if __name__ == "__main__":
    run(*sys.argv[1:3])
