"""Run a worker in a background thread of the program that enqueues the tasks."""

from __future__ import annotations

import asyncio
import threading

from tessera.worker import Worker
from tessera.worker.attempt import SHUTDOWN_SECONDS


class BackgroundWorker:
    """A worker on its own thread and event loop.

    Attributes:
        error: The exception that ended the worker early, or None.
    """

    def __init__(self, worker: Worker) -> None:
        self.error: BaseException | None = None
        self._worker = worker
        self._started = threading.Event()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tessera-worker", daemon=True)

    def start(self) -> None:
        """Start the worker's thread, and block until the worker is running or has failed."""
        self._thread.start()
        self._started.wait()

    def stop(self, seconds: float) -> None:
        """Stop the worker as SIGTERM would, and wait up to `seconds`. Ctrl-C skips the grace period."""
        self._worker.stop()
        try:
            self._ended.wait(seconds)  # an interrupted `join` cannot be repeated before Python 3.13
        finally:
            self._worker.stop(at_once=True)
            self._thread.join(SHUTDOWN_SECONDS)

    def _run(self) -> None:
        try:
            asyncio.run(self._serve())
        except BaseException as error:  # raised again in the thread that waits for a result
            self.error = error
        finally:
            self._started.set()
            self._ended.set()

    async def _serve(self) -> None:
        asyncio.get_running_loop().call_soon(self._started.set)  # `serve` is running by its first `await`
        await self._worker.serve()
