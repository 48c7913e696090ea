"""The interface that the comparison needs from each product, and the process that runs a Python worker."""

from __future__ import annotations

import logging
import multiprocessing
import os
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

BATCH_TASKS = 500
TIMEOUT_SECONDS = 60
TEXT = "x" * 250  # makes a payload about 300 bytes long

Payload = dict[str, Any]
Handler = Callable[[Payload], None]
# Sends a request to a worker process and returns the response. For the requests, see `Recorder.respond`.
Request = Callable[..., Any]


def payload(number: int) -> Payload:
    """Return a task's input, with the current time on a clock that all processes share."""
    return {"number": number, "sent": time.monotonic(), "text": TEXT}


@dataclass(frozen=True)
class Storage:
    """An empty directory, and the DSN of an empty database if the product needs PostgreSQL."""

    directory: Path
    dsn: str = ""


class Product(ABC):
    """A producer's connection to one empty queue of a product.

    Attributes:
        address: What a worker needs in order to connect to the queue. Set by `open`.
    """

    address: Any
    concurrencies: tuple[int, ...] = (1, 8, 64, 1_024)
    has_batch_call = True

    @staticmethod
    @abstractmethod
    def settings() -> str:
        """Return the product's version and every setting that is not its default."""

    @abstractmethod
    def open(self, storage: Storage) -> AbstractContextManager[None]:
        """Create the queue, start its server if it has one, and connect."""

    @abstractmethod
    def enqueue(self, numbers: range) -> None:
        """Enqueue the tasks one at a time, each durably."""

    @abstractmethod
    def enqueue_batch(self, numbers: range) -> None:
        """Enqueue the tasks in the fastest way. It must be durable if `has_batch_call` is true."""

    @abstractmethod
    def completed(self) -> int:
        """Return the number of tasks that the product has stored as completed."""

    def server_warnings(self) -> list[str]:
        """Return the warnings that the product's server has logged."""
        return []

    @abstractmethod
    def worker(self, concurrency: int | None) -> AbstractContextManager[Request]:
        """Run a worker in its own process. If `concurrency` is None, the worker has its default settings."""


class PythonProduct(Product):
    """A product whose worker is written in Python."""

    @staticmethod
    @abstractmethod
    def work(address: Any, concurrency: int | None, handler: Handler) -> None:
        """Run the product's worker until the process is killed."""

    @contextmanager
    def worker(self, concurrency: int | None) -> Iterator[Request]:
        """Run `work` in a process that has imported only this product."""
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload([type(self).__module__])
        ours, theirs = context.Pipe()
        process = context.Process(target=_work, args=(type(self), self.address, concurrency, theirs))
        process.start()
        theirs.close()

        def request(*message: object) -> Any:
            ours.send(message)
            if not ours.poll(TIMEOUT_SECONDS):
                raise TimeoutError(f"the worker did not run all tasks within {TIMEOUT_SECONDS} s")
            return ours.recv()

        try:
            yield request
        finally:
            process.kill()
            process.join()
            ours.close()


class Recorder(logging.Handler):
    """An in-memory record of a worker's handler calls and logged warnings."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._calls: list[tuple[int, float, float]] = []
        self._warnings: list[str] = []
        self._awaited = 0
        self._reached = threading.Event()

    def record_call(self, task: Payload) -> None:
        """Record the task's number, when it was enqueued, and when its handler started."""
        self._calls.append((task["number"], task["sent"], time.monotonic()))
        if len(self._calls) >= self._awaited:
            self._reached.set()

    def emit(self, record: logging.LogRecord) -> None:
        """Record a warning."""
        self._warnings.append(record.getMessage())

    def respond(self, connection: Connection) -> None:
        """Respond to `("wait", n)` after `n` handler calls, and to `("report",)` with calls and warnings."""
        with suppress(EOFError, BrokenPipeError):
            while True:
                match connection.recv():
                    case ("wait", calls):
                        self._awaited = calls
                        while len(self._calls) < calls:
                            self._reached.wait()
                            self._reached.clear()
                        connection.send(None)
                    case ("report",):
                        connection.send((self._calls, self._warnings))
        os._exit(1)  # the benchmark has ended without killing this process


def _work(product: type[PythonProduct], address: Any, concurrency: int | None, parent: Connection) -> None:
    recorder = Recorder()
    logging.getLogger().addHandler(recorder)
    threading.Thread(target=recorder.respond, args=(parent,), daemon=True).start()
    product.work(address, concurrency, recorder.record_call)
