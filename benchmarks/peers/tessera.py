"""`tessera.Worker` with its default settings: on a file, over HTTP and on PostgreSQL."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

import apsw

import tessera
from benchmarks.peers.product import Handler, PythonProduct, Storage, payload
from tessera.core.names import VERSION

WARNING = re.compile(r'(^\S+ |"level":")(warning|error|critical)\b')  # in a text or JSON log
Address = tuple[str, str | None]  # the store and its API key


class OnFile(PythonProduct):
    """Tessera on a SQLite file that the producer and the worker both open."""

    @staticmethod
    def settings() -> str:
        return f"{VERSION}, SQLite {apsw.sqlite_lib_version()}"

    @contextmanager
    def open(self, storage: Storage) -> Iterator[None]:
        with (
            self._locate(storage) as self.address,
            tessera.open(self.address[0], key=self.address[1]) as self._store,
        ):
            self._store.define_queue("q")
            yield

    @contextmanager
    def _locate(self, storage: Storage) -> Iterator[Address]:
        yield storage.dsn or str(storage.directory / "store.db"), None

    def enqueue(self, numbers: range) -> None:
        for number in numbers:
            self._store.enqueue(queue="q", kind="empty", brief=payload(number))

    def enqueue_batch(self, numbers: range) -> None:
        self._store.enqueue_batch({"queue": "q", "kind": "empty", "brief": payload(n)} for n in numbers)

    def completed(self) -> int:
        return self._store.counts().queues["q"].done

    @staticmethod
    def work(address: Address, concurrency: int | None, handler: Handler) -> None:
        worker = tessera.Worker("q", address[0], key=address[1], parallel=concurrency or 1)

        @worker.handles("empty")
        async def empty(lease: tessera.Lease, context: tessera.Context) -> None:
            handler(lease.brief)

        worker.run()


class OverHttp(OnFile):
    """Tessera through `tessera serve`, which runs in a third process."""

    @staticmethod
    def settings() -> str:
        return f"{OnFile.settings()}, `tessera serve` on loopback"

    @contextmanager
    def _locate(self, storage: Storage) -> Iterator[Address]:
        from benchmarks.http import served  # imports the service, which a worker does not need

        self._log = storage.directory / "store.log"
        with served(storage.directory / "store.db") as service:
            yield service.url, service.key

    def server_warnings(self) -> list[str]:
        lines = self._log.read_text().splitlines()
        return [line for line in lines if WARNING.search(line)]


class OnPostgres(OnFile):
    """Tessera on a PostgreSQL database that the producer and the worker both connect to."""

    @staticmethod
    def settings() -> str:
        return VERSION
