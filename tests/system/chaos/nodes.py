"""Service and worker processes for chaos tests. A node keeps its address across restarts."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support import preloaded

HOST = "127.0.0.1"
SERVE = [sys.executable, "-m", "tessera.cli.main", "serve"]


def free_port() -> int:
    """Return a loopback port that is currently unused."""
    with socket.socket() as probe:
        probe.bind((HOST, 0))
        return int(probe.getsockname()[1])


class Node:
    """A `tessera serve` process, optionally of the release that is unpacked in `source`."""

    def __init__(self, name: str, store: str, directory: Path, source: Path | None = None) -> None:
        self._env = {"PYTHONPATH": str(source)} if source else {}
        self.name = name
        self.log = directory / f"{name}.log"
        self._store = store
        self._port = free_port()
        self._process: subprocess.Popen[str] | None = None
        self.start()

    @property
    def url(self) -> str:
        """The node's base URL."""
        return f"http://{HOST}:{self._port}"

    @property
    def process(self) -> subprocess.Popen[str]:
        """The current server process."""
        assert self._process is not None
        return self._process

    @property
    def pid(self) -> int:
        """The process id."""
        return self.process.pid

    def start(self) -> None:
        """Start the node and wait until it is listening."""
        command = [*SERVE, "--store", self._store, "--port", str(self._port)]
        env = {name: value for name, value in os.environ.items() if not name.startswith("TESSERA_")}
        with self.log.open("a") as log:
            self._process = preloaded.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                env={**env, **self._env, "TESSERA_REAP_SECONDS": "0.5"},
            )
        assert self._process.stdout is not None
        assert self._process.stdout.readline().startswith("http"), self.log.read_text()

    def kill(self) -> None:
        """Kill the node with SIGKILL, as the out-of-memory killer would."""
        self.end(signal.SIGKILL)

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Stop the node with a signal and return its exit code."""
        assert self._process is not None
        self._process.send_signal(number)
        code = self._process.wait(60)
        assert self._process.stdout is not None
        self._process.stdout.close()
        return code

    def signal(self, number: signal.Signals) -> None:
        """Send a signal, such as SIGSTOP or SIGCONT."""
        assert self._process is not None
        self._process.send_signal(number)

    def is_up(self) -> bool:
        """Return True if the process is running."""
        return self._process is not None and self._process.poll() is None


class Worker:
    """A worker process that records its responses in a journal."""

    def __init__(self, name: str, nodes: list[Node], directory: Path, *, batches: bool) -> None:
        self.batches = batches
        self.entries: list[dict[str, Any]] = []
        self._journal = directory / f"{name}.journal"
        self._journal.touch()
        self._read = 0
        self._log = directory / f"{name}.log"
        with self._log.open("a") as log:
            self._process = preloaded.Popen(
                [
                    sys.executable,
                    "-m",
                    "tests.system.chaos." + ("batching_worker" if batches else "worker"),
                    name,
                    str(self._journal),
                    *(node.url for node in nodes),
                ],
                stdin=subprocess.PIPE,
                stderr=log,
                cwd=Path(__file__).parents[3],
                env={**os.environ, "TESSERA_KEY": (directory / "key").read_text()},
            )

    def read_journal(self) -> None:
        """Load new journal entries, leaving an incomplete last line for the next call."""
        with self._journal.open("rb") as file:
            file.seek(self._read)
            complete_lines = file.read().rpartition(b"\n")[0]
        if complete_lines:
            self._read += len(complete_lines) + 1
            self.entries += [json.loads(line) for line in complete_lines.splitlines()]

    def signal(self, number: signal.Signals) -> None:
        """Send a signal, such as SIGSTOP or SIGCONT."""
        self._process.send_signal(number)

    def check(self) -> None:
        """Assert that the worker is still running."""
        assert self._process.poll() is None, self._log.read_text()

    def kill(self) -> None:
        """Kill the worker with SIGKILL, as the out-of-memory killer would."""
        self._process.kill()
        self._wait_for_exit()

    def stop(self) -> None:
        """Let the worker finish its current task, and assert that it exits with 0."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        assert self._wait_for_exit() == 0, self._log.read_text()

    def _wait_for_exit(self) -> int:
        assert self._process.stdin is not None
        code = self._process.wait(90)
        self._process.stdin.close()
        return code
