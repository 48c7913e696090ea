"""Helpers that start threads and processes at the same moment and collect their responses."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import tessera
from tessera.core.errors import TesseraError
from tessera.queue.models import Event

LONG = os.environ.get("TESSERA_LONG") == "1"
TIMEOUT_SECONDS = 60  # a barrier or process that takes longer is stuck
WORKER = str(Path(__file__).parent / "worker.py")


def rounds(short: int) -> range:
    """Return the rounds of a race: `short`, or ten times as many with TESSERA_LONG=1."""
    return range(short * 10 if LONG else short)


def run_concurrently(actions: Sequence[Callable[[], Any]]) -> list[Any]:
    """Start all actions simultaneously and return each one's result or error code."""
    barrier = threading.Barrier(len(actions))

    def start(action: Callable[[], Any]) -> Any:
        barrier.wait(TIMEOUT_SECONDS)
        return outcome(action)

    with ThreadPoolExecutor(len(actions)) as pool:
        return list(pool.map(start, actions))


def run_in_threads(number: int, action: Callable[[int], Any]) -> list[Any]:
    """Call `action(n)` in `number` threads simultaneously and return each one's result or error code."""
    return run_concurrently([partial(action, n) for n in range(number)])


def outcome(action: Callable[[], Any]) -> Any:
    """Return the action's result, or the error code if it raises `TesseraError`."""
    try:
        return action()
    except TesseraError as error:
        return error.code


class WorkerProcess:
    """A worker process that opens the store and runs commands one at a time."""

    def __init__(self, store: str, responses: Path, name: str) -> None:
        self.name = name
        self._responses = responses
        self._read = 0
        self._process = subprocess.Popen(
            [sys.executable, WORKER, store, str(responses), name],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
        )

    def send(self, command: str, **arguments: Any) -> None:
        """Send a command without waiting for it to finish."""
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps({"command": command, **arguments}) + "\n")
        self._process.stdin.flush()

    def read_line(self) -> str:
        """Return the next line of output, or an empty string if the process has exited."""
        assert self._process.stdout is not None
        return self._process.stdout.readline().strip()

    def done(self) -> list[Any]:
        """Wait for the last command to finish and return its responses."""
        assert self.read_line() == "done"
        return self.responses()

    def responses(self) -> list[Any]:
        """Return the responses recorded since the previous call."""
        lines = self._responses.read_text(encoding="utf-8").splitlines() if self._responses.exists() else []
        fresh, self._read = lines[self._read :], len(lines)
        return [json.loads(line) for line in fresh]

    def kill(self) -> None:
        """Kill the process with SIGKILL, as the out-of-memory killer would."""
        self._process.kill()
        self._process.wait(TIMEOUT_SECONDS)

    def close(self) -> None:
        """Close the pipes and wait for the process to exit."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        self._process.stdout.close()
        self._process.wait(TIMEOUT_SECONDS)


@contextmanager
def processes(number: int, store: str, directory: Path) -> Iterator[list[WorkerProcess]]:
    """Start `number` worker processes and yield them once each has opened the store."""
    workers = [WorkerProcess(store, directory / f"responses-{n}", f"process-{n}") for n in range(number)]
    try:
        for process in workers:
            assert process.read_line() == "ready"
        yield workers
    finally:
        for process in workers:
            process.close()


def events_of_type(store: tessera.Tessera, *types: str) -> list[Event]:
    """Return all events of the given types."""
    events: list[Event] = []
    while page := store.events(after=events[-1].seq if events else 0, limit=10_000):
        events += page
    return [event for event in events if event.type in types]


def fill(store: tessera.Tessera, queue: str, number: int) -> list[str]:
    """Enqueue `number` tasks from several threads, so that they share commits."""
    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(lambda n: store.enqueue(queue=queue, kind="k", brief={"n": n}), range(number)))
