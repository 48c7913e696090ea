"""BullMQ on Redis with every write synced. The producer and the worker are Node processes."""

from __future__ import annotations

import json
import os
import re
import select
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

from benchmarks.peers.product import TEXT, TIMEOUT_SECONDS, Product, Request, Storage

HOST = "127.0.0.1"
MODULES = Path(sys.prefix, "peers", "node_modules")


class Bullmq(Product):
    """BullMQ with one worker, which completes a job and fetches the next in one call."""

    @staticmethod
    def settings() -> str:
        own = json.loads((MODULES / "bullmq" / "package.json").read_text())["version"]
        return (
            f"{own}, Node {_version('node')}, Redis {_version('redis-server')} on loopback with "
            "`appendfsync always`, no snapshots or log rewrites"
        )

    @contextmanager
    def open(self, storage: Storage) -> Iterator[None]:
        with (
            _redis(storage.directory) as self.address,
            _node(self.address, "producer", TEXT) as self._request,
        ):
            yield

    def enqueue(self, numbers: range) -> None:
        self._request("enqueue", numbers.start, numbers.stop)

    def enqueue_batch(self, numbers: range) -> None:
        self._request("enqueue_batch", numbers.start, numbers.stop)

    def completed(self) -> int:
        return self._request("completed")

    def worker(self, concurrency: int | None) -> AbstractContextManager[Request]:
        return _node(self.address, "worker", concurrency or 1)


def _version(program: str) -> str:
    return re.findall(r"\d+(?:\.\d+)+", subprocess.check_output([program, "--version"], text=True))[0]


@contextmanager
def _redis(directory: Path) -> Iterator[int]:
    """Run Redis on a free port and yield the port."""
    with socket.create_server((HOST, 0)) as free:
        port = free.getsockname()[1]
    command = ["redis-server", "--bind", HOST, "--port", str(port), "--dir", directory, "--save", ""]
    command += ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            while not _listens(port):
                if process.poll() is not None:
                    raise RuntimeError(f"redis-server exited with status {process.returncode}")
                time.sleep(0.01)
            yield port
        finally:
            process.kill()


def _listens(port: int) -> bool:
    with socket.socket() as trial:
        return trial.connect_ex((HOST, port)) == 0


@contextmanager
def _node(*arguments: object) -> Iterator[Request]:
    """Run bullmq.cjs and yield a function that sends it a request."""
    with subprocess.Popen(
        ["node", Path(__file__).with_suffix(".cjs"), *map(str, arguments)],
        env={**os.environ, "NODE_PATH": str(MODULES)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:

        def request(*message: object) -> Any:
            print(json.dumps(message), file=process.stdin, flush=True)
            if not select.select([process.stdout], [], [], TIMEOUT_SECONDS)[0]:
                raise TimeoutError(f"BullMQ did not respond to {message} within {TIMEOUT_SECONDS} s")
            return json.loads(process.stdout.readline())

        try:
            yield request
        finally:
            process.kill()
