"""A worker process for race tests.

Reads commands as JSON lines from stdin, appends responses to a file, and prints `done` after each command.

python worker.py STORE RESPONSES NAME
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

import tessera
from tessera.core.errors import TesseraError


class Worker:
    """Runs commands against a store and records the responses."""

    def __init__(self, store: tessera.Tessera, responses: Path, name: str) -> None:
        self._store = store
        self._responses = responses.open("a", encoding="utf-8")
        self._name = name

    def claim(self, queue: str) -> None:
        """Claim once."""
        self._write(self._call(lambda: self._store.claim(queue, self._name)))

    def drain(self, queue: str) -> None:
        """Claim until nothing is ready."""
        while lease := self._call(lambda: self._store.claim(queue, self._name)):
            self._write(lease)

    def work(self, queue: str) -> None:
        """Claim and submit until nothing is ready."""
        while lease := self._call(lambda: self._store.claim(queue, self._name)):
            self._write(lease)
            held = (lease["task_id"], lease["fencing_token"])
            key = f"{lease['task_id']}-{self._name}"
            self._write(self._call(lambda held=held, key=key: self._store.submit(*held, {}, key)))
            _print_line("submitted")

    def reap(self) -> None:
        """Reap once."""
        self._write(self._call(self._store.reap))

    def put(self, key: str, times: int) -> None:
        """Try `times` times to write an object's next version, in competition with other writers."""
        seen = None
        for n in range(times):
            body = f"{self._name} {n}".encode()
            response = self._call(
                lambda body=body, seen=seen: self._store.put_object("kits", key, body, seen)
            )
            self._write(response)
            seen = self._store.object_meta("kits", key).version

    def _call(self, action: Callable[[], Any]) -> Any:
        """Return the action's result or error code. Retry `unavailable` errors that definitely had no
        effect.
        """
        while True:
            try:
                return msgspec.to_builtins(action())
            except TesseraError as error:
                if not (error.code == "unavailable" and error.definite):
                    return error.code

    def _write(self, response: Any) -> None:
        self._responses.write(json.dumps(response) + "\n")
        self._responses.flush()


def _print_line(word: str) -> None:
    sys.stdout.write(word + "\n")
    sys.stdout.flush()


def main(path: str, responses: str, name: str) -> None:
    """Run commands until stdin is closed."""
    with tessera.open(path) as store:
        worker = Worker(store, Path(responses), name)
        _print_line("ready")
        for line in sys.stdin:
            request = json.loads(line)
            getattr(worker, request.pop("command"))(**request)
            _print_line("done")


if __name__ == "__main__":
    main(*sys.argv[1:4])
