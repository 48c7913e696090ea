"""huey's consumer on SQLite. It deletes a task before running it, so each task takes one commit."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib.metadata import version

from huey import SqliteHuey
from huey.api import TaskWrapper

from benchmarks.peers.product import Handler, Payload, PythonProduct, Storage, payload


def _task(filename: str, handler: Handler = print, *, fsync: bool = True) -> TaskWrapper:
    @SqliteHuey(filename=filename, fsync=fsync).task()
    def empty(task: Payload) -> None:
        handler(task)

    return empty


class Huey(PythonProduct):
    """huey with one thread per concurrent task."""

    concurrencies = (1, 8, 64)
    has_batch_call = False  # `map` commits each task separately

    @staticmethod
    def settings() -> str:
        return f"{version('huey')}, SQLite {sqlite3.sqlite_version}, `fsync=True`, threads"

    @contextmanager
    def open(self, storage: Storage) -> Iterator[None]:
        self.address = str(storage.directory / "huey.db")
        self._durable, self._unsynced = _task(self.address), _task(self.address, fsync=False)
        self._enqueued = 0
        with closing(self._durable.huey.storage), closing(self._unsynced.huey.storage):
            yield

    def enqueue(self, numbers: range) -> None:
        for number in numbers:
            self._durable(payload(number))
        self._enqueued += len(numbers)

    def enqueue_batch(self, numbers: range) -> None:
        self._unsynced.map(map(payload, numbers))
        self._enqueued += len(numbers)

    def completed(self) -> int:
        return self._enqueued - self._durable.huey.pending_count()

    @staticmethod
    def work(address: str, concurrency: int | None, handler: Handler) -> None:
        _task(address, handler).huey.create_consumer(workers=concurrency or 1).run()
