"""DBOS on SQLite. A task is a queued workflow without steps.

Two settings differ from the defaults, in DBOS's favor. The file is in WAL mode, which is as durable as the
default journal and needs fewer syncs. Throughput is measured with a short polling interval, because DBOS
fills its free slots only when it polls: by default, once per second.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib.metadata import version

from dbos import DBOS, DBOSClient, EnqueueOptions, run_dbos_database_migrations
from sqlalchemy import create_engine, text

from benchmarks.peers.product import Handler, Payload, PythonProduct, Storage, payload

POLL_SECONDS = 0.005
OPTIONS: EnqueueOptions = {"queue_name": "q", "workflow_name": "empty"}


class Dbos(PythonProduct):
    """DBOS with one thread per concurrent workflow."""

    concurrencies = (1, 8, 64)

    @staticmethod
    def settings() -> str:
        return (
            f"{version('dbos')}, SQLite {sqlite3.sqlite_version} in WAL mode; polls every "
            f"{POLL_SECONDS * 1e3:.0f} ms, except for latency; a batch is one transaction"
        )

    @contextmanager
    def open(self, storage: Storage) -> Iterator[None]:
        path = storage.directory / "dbos.db"
        with closing(sqlite3.connect(path)) as connection:
            connection.execute("pragma journal_mode = wal")
        self.address = f"sqlite:///{path}"
        run_dbos_database_migrations(self.address)
        self._client = DBOSClient(system_database_url=self.address)
        self._engine = create_engine(self.address)
        try:
            yield
        finally:
            self._client.destroy()
            self._engine.dispose()

    def enqueue(self, numbers: range) -> None:
        for number in numbers:
            self._client.enqueue(OPTIONS, payload(number))

    def enqueue_batch(self, numbers: range) -> None:
        with self._engine.begin() as connection:
            for number in numbers:
                self._client.enqueue_in_transaction(connection, OPTIONS, payload(number))

    def completed(self) -> int:
        with self._engine.connect() as connection:
            return connection.scalar(text("select count(*) from workflow_status where status = 'SUCCESS'"))

    @staticmethod
    def work(address: str, concurrency: int | None, handler: Handler) -> None:
        DBOS(config={"name": "peers", "system_database_url": address, "log_level": "WARNING"})

        @DBOS.workflow(name="empty")
        def empty(task: Payload) -> None:
            handler(task)

        DBOS.launch()
        if concurrency is None:
            DBOS.register_queue("q")
        else:
            DBOS.register_queue("q", worker_concurrency=concurrency, polling_interval_sec=POLL_SECONDS)
        threading.Event().wait()
