"""Test helpers: `run_task`, a fake clock, a temporary store, a service subprocess and crash injection.

Example:
    world = World()
    with temporary_store(world) as store:
        store.define_queue("mail", lease_seconds=10)
        store.enqueue(queue="mail", kind="send", brief={})
        store.claim("mail", "worker-1")
        world.pass_seconds(10)  # the lease expires without any sleeping
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tessera.app import LocalTransport, open
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime, real_runtime
from tessera.features.upkeep.backup import Keeper
from tessera.library import Tessera
from tessera.storage.port import Verb
from tessera.storage.sqlite.loop_engine import LoopEngine

if TYPE_CHECKING:
    from tessera.testing.answers import TIMEOUT
    from tessera.testing.runs import run_handler, run_handler_async, run_task, run_task_async
    from tessera.testing.simulation import TaskRun

__all__ = [
    "DEATH", "TIMEOUT", "LoopThread", "Service", "TaskRun", "World", "die_at", "open_on_loop", "run_handler",
    "run_handler_async", "run_task", "run_task_async", "serving", "temporary_store",
]  # fmt: skip

DEATH = 137  # the exit code of a process that was ended at a crash point
_MODULE_OF = {"TIMEOUT": "answers", "TaskRun": "simulation"} | dict.fromkeys(
    ("run_task", "run_task_async", "run_handler", "run_handler_async"), "runs"
)


def __getattr__(name: str) -> Any:
    """Import the task runners on first use, because they load the worker."""
    if name not in _MODULE_OF:
        raise AttributeError(f"module 'tessera.testing' has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULE_OF[name]}"), name)


@dataclass
class World:
    """A deterministic runtime for tests, with a manual clock, constant randomness and sequential ids.

    Attributes:
        now_us: The wall clock, in microseconds since the Unix epoch.
        elapsed_us: The monotonic clock, in microseconds.
        u: The value of every random draw, from 0 to 1. It is scaled to the requested range.
        reached: The crash points passed so far: named places in the code where tests can inject a crash.
    """

    now_us: int = 1_800_000_000_000_000
    elapsed_us: int = 0
    u: float = 1.0
    reached: list[str] = field(default_factory=list)
    _numbers: Iterator[int] = field(default_factory=lambda: count(1))

    def pass_seconds(self, seconds: float) -> None:
        """Advance the fake clock, for every store that was opened with this `World`.

        Args:
            seconds: The time to add. A negative value sets the wall clock back and leaves the monotonic clock
                unchanged.
        """
        self.now_us += int(seconds * SECOND_US)
        self.elapsed_us += max(0, int(seconds * SECOND_US))

    def runtime(self) -> Runtime:
        """Return the fake clock and randomness as a `Runtime`. Sleeping advances the clock instantly.

        Returns:
            A value for the `runtime` argument of `tessera.open`, `Worker` or `Client`.
        """
        return Runtime(
            now_us=lambda: self.now_us,
            elapsed_us=lambda: self.elapsed_us,
            sleep=self.pass_seconds,
            uniform=lambda low, high: low + (high - low) * self.u,
            token=lambda: f"secret-{next(self._numbers):08d}",
            new_id=lambda prefix: f"{prefix}{next(self._numbers):08d}",
            reach=self.reached.append,
            scripted=True,
        )


@contextmanager
def temporary_store(world: World | None = None) -> Iterator[Tessera]:
    """Open a new store in a temporary directory, which is deleted on exit.

    Args:
        world: A fake clock for the store. Defaults to real time.

    Yields:
        The store, with all permissions.

    Raises:
        AssertionError: On exit, the store's task counters differ from a recount.

    Example:
        with temporary_store() as store:
            store.define_queue("mail")
            store.enqueue(queue="mail", kind="send", brief={})
            assert store.backlog("mail").ready == 1
    """
    with tempfile.TemporaryDirectory(prefix="tessera-") as directory:
        path = str(Path(directory) / "store.db")
        with open(path, runtime=world.runtime() if world else None) as store:
            yield store
            assert store.counts(recount=True).agree, "the store's counters differ from a recount"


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


def die_at(point: str, command: Sequence[str], *, timeout: float = 60) -> None:
    """Run a command, make it crash at a named point in Tessera's code, and assert that it did.

    Args:
        point: The crash point, as "name", or "name:N" for the Nth time it is reached.
        command: The program and its arguments.
        timeout: The maximum run time in seconds.

    Raises:
        AssertionError: The command exited without reaching the crash point.
        subprocess.TimeoutExpired: The command ran longer than `timeout`.
    """
    completed = subprocess.run(  # noqa: S603 - runs the caller's command by design
        command, env=os.environ | {"TESSERA_CRASH_AT": point}, timeout=timeout, check=False
    )
    assert completed.returncode == DEATH, (
        f"{point} was never reached: the command exited with {completed.returncode}"
    )


@dataclass(frozen=True)
class Service:
    """A running `tessera serve` process, as yielded by `serving`.

    Attributes:
        url: The service's URL.
        process: The subprocess.
    """

    url: str
    process: subprocess.Popen[bytes]

    def end(self, number: int = signal.SIGTERM, *, timeout: float = 60) -> int:
        """Send the service a signal and wait for it to exit.

        Args:
            number: The signal.
            timeout: The maximum wait in seconds.

        Returns:
            The exit code.

        Raises:
            subprocess.TimeoutExpired: The service did not exit in time.
        """
        self.process.send_signal(number)
        return self.process.wait(timeout)


@contextmanager
def serving(store: str | Path, *, port: int = 0, log: str | Path = os.devnull) -> Iterator[Service]:
    """Serve a store from a subprocess on the loopback interface, until the `with` block ends.

    The subprocess does not inherit `TESSERA_*` environment variables.

    Args:
        store: The store's path or URL.
        port: The port to listen on. Defaults to a free one.
        log: A file to append the service's log to. By default the log is discarded.

    Yields:
        The service, once it accepts requests.

    Raises:
        AssertionError: The service did not start.

    Example:
        with tessera.open("test.db") as owner, serving("test.db") as service:
            key = owner.issue_key(scopes=["admin"]).key
            with tessera.Client(service.url, key) as client:
                client.define_queue("mail")
    """
    command = [sys.executable, "-m", "tessera.cli.main", "serve", "--store", str(store), "--port", str(port)]
    env = {name: value for name, value in os.environ.items() if not name.startswith("TESSERA_")}
    with Path(log).open("ab") as file:
        process = subprocess.Popen(  # noqa: S603 - runs this package's own CLI
            command, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=file
        )
    assert process.stdout is not None
    with process.stdout:
        try:
            url = process.stdout.readline().decode().strip()
            assert url.startswith("http"), f"the service did not start; see {log}"
            service = Service(url, process)
            yield service
        finally:
            if process.poll() is None:
                process.terminate()
            try:
                process.wait(60)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
