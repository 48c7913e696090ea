"""pgqueuer as its tuning guide recommends: uvloop, asyncpg, and one connection for the worker.

Its concurrency limit must be at least twice its batch size, so the default batch size of 10 cannot be used at
concurrency 1 or 8. Concurrency 1 cannot be set at all, and 2 is used instead. In place of the highest
concurrency it runs without a limit, which is its default and uses a simpler query.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version

import asyncpg
import uvloop
from pgqueuer import AsyncpgDriver, Job, PgQueuer, Queries

from benchmarks.peers.product import Handler, PythonProduct, Storage, payload

OPTIONS = {
    1: {"max_concurrent_tasks": 2, "batch_size": 1},
    8: {"max_concurrent_tasks": 8, "batch_size": 4},
    64: {"max_concurrent_tasks": 64},
    1_024: {},
    None: {},
}


class Pgqueuer(PythonProduct):
    """pgqueuer with its default, durable tables."""

    @staticmethod
    def settings() -> str:
        return (
            f"{version('pgqueuer')}, asyncpg, uvloop; default batch size (10), but its concurrency must be "
            "twice the batch size: column 1 is concurrency 2 with batches of 1, column 8 has batches of 4, "
            "and column 1,024 is its default, unlimited"
        )

    @contextmanager
    def open(self, storage: Storage) -> Iterator[None]:
        self.address = storage.dsn
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            self._run = runner.run
            self._connection = self._run(asyncpg.connect(self.address))
            try:
                self._run(self._install())
                yield
            finally:
                self._run(self._connection.close())

    async def _install(self) -> None:
        self._queries = Queries(AsyncpgDriver(self._connection))
        await self._queries.install()
        await self._queries.optimize_autovacuum()

    def enqueue(self, numbers: range) -> None:
        async def enqueue() -> None:
            for number in numbers:
                await self._queries.enqueue("empty", json.dumps(payload(number)).encode())

        self._run(enqueue())

    def enqueue_batch(self, numbers: range) -> None:
        payloads = [json.dumps(payload(number)).encode() for number in numbers]
        self._run(self._queries.enqueue(["empty"] * len(numbers), payloads, [0] * len(numbers)))

    def completed(self) -> int:
        return self._run(
            self._connection.fetchval("select count(*) from pgqueuer_log where status = 'successful'")
        )

    @staticmethod
    def work(address: str, concurrency: int | None, handler: Handler) -> None:
        async def work() -> None:
            queuer = PgQueuer(AsyncpgDriver(await asyncpg.connect(address)))

            @queuer.entrypoint("empty")
            async def empty(job: Job) -> None:
                handler(json.loads(job.payload))

            await queuer.run(**OPTIONS[concurrency])

        uvloop.run(work())
