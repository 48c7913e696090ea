"""procrastinate's worker, with an async task and its default connector, psycopg."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version

import procrastinate

from benchmarks.peers.product import Handler, PythonProduct, Storage, payload


class Procrastinate(PythonProduct):
    """procrastinate with its default connection pool."""

    concurrencies = (1, 8, 64)

    @staticmethod
    def settings() -> str:
        return f"{version('procrastinate')}, psycopg"

    @contextmanager
    def open(self, storage: Storage) -> Iterator[None]:
        self.address = storage.dsn
        self._app = procrastinate.App(connector=procrastinate.SyncPsycopgConnector(conninfo=self.address))
        with self._app.open():
            self._app.schema_manager.apply_schema()
            self._task = self._app.configure_task("empty")
            yield

    def enqueue(self, numbers: range) -> None:
        for number in numbers:
            self._task.defer(**payload(number))

    def enqueue_batch(self, numbers: range) -> None:
        self._task.batch_defer(*map(payload, numbers))

    def completed(self) -> int:
        query = "select count(*) from procrastinate_jobs where status = 'succeeded'"
        return self._app.connector.execute_query_one(query)["count"]

    @staticmethod
    def work(address: str, concurrency: int | None, handler: Handler) -> None:
        app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=address))

        @app.task(name="empty")
        async def empty(**task: object) -> None:
            handler(task)

        app.run_worker(concurrency=concurrency or 1)
