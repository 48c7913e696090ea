"""Close stores while threads read from and write to them.

Exits with 0 if every thread got an `unavailable` error and every acknowledged write is present.

    python closing.py DIRECTORY ROUNDS
"""

from __future__ import annotations

import sys
import threading
from pathlib import Path

import tessera
from tessera.core.errors import TesseraError

THREADS = 24
STUCK_SECONDS = 60


class Round:
    """One store that is closed while threads are using it."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._store = tessera.open(path)
        self._barrier = threading.Barrier(THREADS + 1)
        self._acknowledged: list[str] = []
        self._error_codes: list[str] = []

    def run(self) -> None:
        self._store.define_queue("q")
        threads = [threading.Thread(target=self._use, args=(n,), daemon=True) for n in range(THREADS)]
        for thread in threads:
            thread.start()
        self._barrier.wait(STUCK_SECONDS)
        for _ in range(5):
            self._store.counts()
        self._store.close()
        for thread in threads:
            thread.join(STUCK_SECONDS)
        assert self._error_codes == ["unavailable"] * THREADS
        with tessera.open(self._path) as store:
            for task_id in self._acknowledged:
                assert store.task(task_id).state == "ready"

    def _use(self, number: int) -> None:
        self._barrier.wait(STUCK_SECONDS)
        try:
            while True:
                if number % 2:
                    self._store.counts()
                else:
                    self._acknowledged.append(self._store.enqueue(queue="q", kind="k", brief={}))
        except TesseraError as error:
            self._error_codes.append(error.code)


def main(directory: str, rounds: int) -> None:
    """Run the race `rounds` times, each on a new store."""
    for number in range(rounds):
        Round(str(Path(directory) / f"{number}.db")).run()


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
