"""Run a store on an event loop in another thread, as the service's engine does."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from tessera.core.runtime import Runtime, real_runtime
from tessera.library import Tessera
from tessera.maintenance.backup import Keeper
from tessera.opening import LocalTransport
from tessera.storage.port import Verb
from tessera.storage.sqlite.loop_engine import LoopEngine


class LoopThread:
    """Runs the async storage engine of `tessera serve` on an event loop in a background thread.

    This lets synchronous tests use the engine.
    """

    def __init__(self, path: str, runtime: Runtime) -> None:
        """Start the thread and open the store on its event loop.

        Args:
            path: The store's SQLite file.
            runtime: The source of time and randomness.
        """
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="tessera-loop", daemon=True)
        self._thread.start()
        try:
            self.engine = self._run_on_loop(lambda: LoopEngine(path, runtime, self._loop))
        except BaseException:
            self._stop()
            raise

    def submit(self, verb: Verb, *args: Any) -> Future[Any]:
        """Schedule a write operation on the background thread's storage engine.

        Args:
            verb: The operation's function, which is called as `verb(transaction, runtime, *args)`.
            *args: The function's remaining arguments.

        Returns:
            A future that resolves to the response once it is durable.
        """
        return asyncio.run_coroutine_threadsafe(self._await(self.engine.submit, verb, *args), self._loop)

    def read(self, look: Verb, *args: Any) -> Any:
        """Run a read-only operation and return its response. Writes can proceed meanwhile.

        Args:
            look: The operation's function, which is called as `look(transaction, runtime, *args)`.
            *args: The function's remaining arguments.

        Returns:
            The operation's response.
        """
        return asyncio.run_coroutine_threadsafe(
            self._await(self.engine.read, look, *args), self._loop
        ).result()

    def close(self) -> None:
        """Close the store and stop the thread. Further calls do nothing."""
        if self._thread.is_alive():
            self._run_on_loop(self.engine.close)
            self._stop()

    def _run_on_loop(self, action: Callable[[], Any]) -> Any:
        async def on_loop() -> Any:
            return action()

        return asyncio.run_coroutine_threadsafe(on_loop(), self._loop).result()

    def _stop(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    @staticmethod
    async def _await(call: Callable[..., Any], *args: Any) -> Any:
        return await call(*args)


def open_on_loop(path: str, *, runtime: Runtime | None = None) -> Tessera:
    """Open a store with the storage engine that the service uses.

    This engine runs on an event loop, and commits concurrent operations together.

    Args:
        path: The store's SQLite file.
        runtime: The source of time and randomness. Defaults to the real one.

    Returns:
        The store, with all permissions.
    """
    runtime = runtime or real_runtime()
    engine = LoopThread(path, runtime)
    return Tessera(LocalTransport(engine, runtime, lambda: Keeper(path, engine, runtime)))
