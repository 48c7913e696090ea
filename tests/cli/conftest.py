"""Fixtures that run the command line, in this process through click's runner or as a subprocess."""

from __future__ import annotations

import json
import logging
import os
import select
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

import tessera
from tessera.cli.main import main
from tessera.core.errors import Unavailable
from tessera.library import Door, Tessera
from tests.server.running import serving
from tests.support import preloaded

TIMEOUT_SECONDS = 120  # how long a test waits for output from a subprocess


class Cli:
    """Runs `tessera` against one store."""

    def __init__(self, url: str) -> None:
        self.env = {**os.environ, "TESSERA_STORE": url, "COLUMNS": "100"}

    def __call__(self, *args: str, code: int = 0, input: str | bytes | None = None) -> Result:
        """Run a command and assert its exit code."""
        result = CliRunner().invoke(main, args, env=self.env, input=input, prog_name="tessera")
        if result.exception and not isinstance(result.exception, SystemExit):
            raise result.exception
        assert result.exit_code == code, result.output
        return result

    def json(self, *args: str, code: int = 0, input: str | bytes | None = None) -> Any:
        """Run a command with `--json` and return the parsed output."""
        return json.loads(self(*args, "--json", code=code, input=input).stdout)

    @contextmanager
    def process(self, *args: str) -> Iterator[subprocess.Popen[str]]:
        """Start a command as a subprocess, and kill it on exit if it is still running."""
        with preloaded.Popen(
            [sys.executable, "-m", "tessera.cli.main", *args],
            env=self.env,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        ) as process:
            try:
                yield process
            finally:
                process.kill()


class Pipe:
    """A named pipe through which a command reports progress.

    Reading it to the end proves that every process that held it open has exited.
    """

    def __init__(self, path: Path) -> None:
        os.mkfifo(path)
        self.path = path
        self._end = os.open(path, os.O_RDONLY | os.O_NONBLOCK)

    def line(self) -> str:
        """Read the next line."""
        text = b""
        while not text.endswith(b"\n"):
            byte = self._byte()
            assert byte, f"the pipe was closed after {text!r}"
            text += byte
        return text.decode().rstrip("\n")

    def wait_for_end(self) -> None:
        """Wait until every writer has closed the pipe."""
        while self._byte():
            pass

    def close(self) -> None:
        os.close(self._end)

    def _byte(self) -> bytes:
        ready, _, _ = select.select([self._end], [], [], TIMEOUT_SECONDS)
        assert ready, "nothing came through the pipe"
        return os.read(self._end, 1)


class Outage:
    """A backend that fails the next `times` calls, optionally after performing them."""

    def __init__(self, transport: Door) -> None:
        self._transport = transport
        self.times = 0
        self.only: str | None = None  # the operation that fails, or None for all
        self.lose_responses = False

    def call(self, verb: str, ask: bytes, body: Any = b"") -> Any:
        if self.times == 0 or self.only not in (None, verb):
            return self._transport.call(verb, ask, body)
        self.times -= 1
        if self.lose_responses:
            self._transport.call(verb, ask, body)
        raise Unavailable

    def as_key(self, secret: str) -> Door:
        return self._transport.as_key(secret)

    def close(self) -> None:
        self._transport.close()


@pytest.fixture(autouse=True)
def _isolated_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Isolate each test from the user's `TESSERA_*` variables and working directory."""
    for name in [name for name in os.environ if name.startswith("TESSERA_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    # `tessera work` would take pytest's log handlers for the app's.
    monkeypatch.setattr(logging.getLogger("tessera.worker"), "hasHandlers", lambda: False)


@pytest.fixture
def url(tmp_path: Path) -> str:
    return str(tmp_path / "store.db")


@pytest.fixture(scope="session")
def empty_store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The file of a new store. Copying it is three times faster than creating the schema."""
    path = tmp_path_factory.mktemp("empty") / "store.db"
    tessera.open(str(path)).close()
    return path


@pytest.fixture
def store(url: str, empty_store: Path) -> Iterator[Tessera]:
    """The command line's store, with a queue `q` that retries without backoff."""
    shutil.copy(empty_store, url)
    with tessera.open(url) as store:
        store.define_queue("q", heartbeat_seconds=1, miss_limit=10, backoff_base_seconds=0)
        yield store
        assert store.counts(recount=True).agree


@pytest.fixture
def cli(url: str, store: Tessera, default_signals: None) -> Cli:
    return Cli(url)


@pytest.fixture(params=["file", "service"])
def any_cli(request: pytest.FixtureRequest, cli: Cli, tmp_path: Path) -> Iterator[Cli]:
    """The command line on a file, and on a service for the same file."""
    if request.param == "file":
        yield cli
        return
    with serving(tmp_path) as service:
        cli.env |= {"TESSERA_STORE": f"http://127.0.0.1:{service.port}", "TESSERA_KEY": service.admin}
        yield cli


@pytest.fixture
def pipe(tmp_path: Path) -> Iterator[Pipe]:
    pipe = Pipe(tmp_path / "pipe")
    yield pipe
    pipe.close()


@pytest.fixture
def outage(store: Tessera) -> Outage:
    """A wrapper of the store's backend that can simulate an outage."""
    return Outage(store._transport)


@pytest.fixture
def enqueue(store: Tessera) -> Callable[..., str]:
    """A function that adds a task to `q` and returns its id."""
    return lambda **spec: store.enqueue({"queue": "q", "kind": "k", "brief": {}, **spec})


@pytest.fixture
def fake_claude(cli: Cli, tmp_path: Path) -> None:
    """Put a `claude` on the PATH that answers in capitals, for the hints that suggest it."""
    program = tmp_path / "claude"
    program.write_text("#!/bin/sh\ntr a-z A-Z\n")
    program.chmod(0o755)
    cli.env["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
