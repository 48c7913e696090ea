"""Shared wake fixtures: a gita registry, an in-process service, a daemon and a private tmux server."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tessera.testing import World
from tessera.wake.client import Client
from tessera.wake.gita import Registry
from tessera.wake.server.service import Service
from tessera.wake.terminals.keyboard import Display, Ended, Keyboard
from tests.support import preloaded

HERE = Path(__file__).parent
TIMEOUT_SECONDS = 120.0
# `tessera wake` with warnings as errors. Its hooks wait for a paused service instead of dropping the event.
_WAKE = f"""
import sys, warnings
warnings.simplefilter("error")
from tessera.cli.main import main
if sys.argv[1] == "hook":
    from tessera.cli.wake import hooks
    hooks.HOOK_SECONDS = {TIMEOUT_SECONDS}
main(["wake", *sys.argv[1:]], prog_name="tessera")
"""


def until(condition: Callable[[], Any], what: str, seconds: float = TIMEOUT_SECONDS) -> Any:
    """Poll `condition` and return its first truthy result, or raise AssertionError on timeout."""
    end = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < end, f"waited {seconds} s for {what}"
        time.sleep(0.05)
    return result


def repositories(directory: Path, *names: str) -> Path:
    """Create a repository for each name and return the path of a gita registry that lists them."""
    rows = []
    for name in names:
        path = directory / "repos" / name
        (path / ".git").mkdir(parents=True, exist_ok=True)
        rows.append(f"{path},{name},,\r\n")
    registry = directory / "gita" / "repos.csv"
    registry.parent.mkdir(exist_ok=True)
    registry.write_text("".join(rows), newline="")
    return registry


class WakeHarness:
    """An in-process wake service with a scripted clock.

    All calls run on one event loop. Time passes only when the test advances it.
    """

    def __init__(self, directory: Path, world: World) -> None:
        self.world = world
        self.directory = directory
        self.registry = repositories(directory, "api", "web")
        (directory / "state").mkdir(exist_ok=True)
        self._runner = asyncio.Runner()
        self.service = self.do(self._start())

    async def _start(self) -> Service:
        runtime = self.world.runtime()
        service = Service(self.directory / "state", Registry(self.registry, runtime), runtime)
        await service.start()
        return service

    def do(self, work: Any) -> Any:
        """Run a coroutine to completion."""
        return self._runner.run(work)

    def call(self, op: str, **fields: Any) -> dict[str, Any]:
        """Call one operation and return its response."""
        request = {"op": op, "protocol": "0.1", **fields}
        return self.do(self.service.handle(request))

    def send(self, key: str = "k1", body: str = "hello", **fields: Any) -> dict[str, Any]:
        """Send a wake from the operator to `api`."""
        defaults = {
            "client_id": "c",
            "idempotency_key": key,
            "sender_repo": "operator",
            "target_repo": "api",
            "body": body,
        }
        return self.call("send", **{**defaults, **fields})

    def file_endpoint(self, name: str = "f", **fields: Any) -> dict[str, Any]:
        """Register a file endpoint for `api`."""
        defaults = {
            "name": name,
            "repos": ["api"],
            "kind": "file",
            "target": {"path": str(self.directory / f"{name}.txt")},
        }
        return self.call("register", **{**defaults, **fields})

    def failing_endpoint(self, **fields: Any) -> dict[str, Any]:
        """Register a command endpoint whose every delivery attempt fails."""
        return self.file_endpoint("bad", kind="hook", target={"command": ["false"]}, **fields)

    def message(self, message_id: str) -> dict[str, Any]:
        """Return a message with its delivery state."""
        return self.call("message", message_id=message_id)["message"]

    def step(self) -> None:
        """Process all due work and wait for the deliveries to finish."""

        async def step() -> None:
            await self.service.dispatcher.step()
            await self.service.dispatcher.idle()

        self.do(step())

    def pass_seconds(self, seconds: float) -> None:
        """Advance the clock, then process due work."""
        self.world.pass_seconds(seconds)
        self.step()

    def reopen(self) -> None:
        """Restart the service on the same files."""
        self.do(self.service.close())
        self.service = self.do(self._start())

    def close(self) -> None:
        self.do(self.service.close())
        self._runner.close()


class Agent:
    """An in-memory agent with an input box that receives both wakes and user keystrokes."""

    def __init__(self, **settings: Any) -> None:
        self.display = Display(100, 10)
        self.keyboard = Keyboard(self.display, **settings)
        self.text = ""
        self.submitted: list[str] = []
        self.pastes = True
        self.draw()

    def draw(self) -> None:
        """Draw the input box."""
        mode = b"h" if self.pastes else b"l"
        shown = "> " + self.text.replace("\n", "\r\n  ")
        self.display.feed(b"\x1b[?2004" + mode + b"\x1b[H\x1b[2J" + shown.encode())

    def take(self, data: bytes) -> None:
        """Process input like an agent: a paste is text, and Enter outside a paste submits."""
        for pasted, key in re.findall(r"\x1b\[200~(.*?)\x1b\[201~|(.)", data.decode(), re.DOTALL):
            if key == "\r":
                self.submitted.append(self.text)
                self.text = ""
            elif key == "\x7f":
                self.text = self.text[:-1]
            else:
                self.text += pasted or key
        self.draw()

    def type(self, keys: bytes, now_us: int) -> None:
        """Simulate the user pressing keys."""
        self.take(self.keyboard.keys(keys, now_us))

    def deliver(self, message_id: str, text: str, now_us: int, lease_id: str = "l") -> Ended:
        """Run one complete attempt to type a wake and return its outcome."""
        ended: Any = self.keyboard.begin(message_id, lease_id, text, 12_000, now_us)
        while not isinstance(ended, Ended):
            now_us += 50_000
            ended = self.keyboard.step(now_us, flushed=True)
            self.take(ended if isinstance(ended, bytes) else b"")
        return ended


class Daemon:
    """A `tessera wake serve` subprocess."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.registry = repositories(directory, "api", "web")
        self.env = {
            **os.environ,
            "TERM": "xterm",  # editors and pagers need one, and CI may set none
            "TESSERA_WAKE_HOME": str(directory / "run"),
            "TESSERA_WAKE_STATE": str(directory / "state"),
            "TESSERA_WAKE_GITA_DIR": str(self.registry.parent),
        }
        self.socket = directory / "run" / "wake.sock"
        self.client = Client(self.socket, seconds=TIMEOUT_SECONDS)
        self.process: subprocess.Popen[str] | None = None

    def command(self, *words: str) -> list[str]:
        return [sys.executable, "-W", "error", "-m", "tessera.cli.main", "wake", *words]

    def fork(self, *words: str, **options: Any) -> subprocess.Popen[Any]:
        """Start a `tessera wake` command without paying for its imports."""
        return preloaded.Popen([sys.executable, "-c", _WAKE, *words], **{"env": self.env, **options})

    def start(self, **env: str) -> subprocess.Popen[str]:
        """Start the daemon and wait until it is listening."""
        self.process = self.popen(**env)
        line = self.process.stdout.readline()
        assert "listening" in line, line + self.process.stderr.read()
        return self.process

    def popen(self, **env: str) -> subprocess.Popen[str]:
        return self.fork(
            "serve",
            env=self.env | env,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def run(self, *words: str, code: int = 0, given: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run a `tessera wake` command and assert its exit code."""
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with self.fork(*words, text=True, **pipes) as process:
            try:
                output = process.communicate(given, TIMEOUT_SECONDS)
            finally:
                process.kill()
        ran = subprocess.CompletedProcess(words, process.returncode, *output)
        assert ran.returncode == code, (ran.returncode, ran.stdout, ran.stderr)
        return ran

    def stop(self, number: int = signal.SIGTERM) -> tuple[int, str]:
        """Stop the daemon and return its exit code and stderr."""
        process, self.process = self.process, None
        process.send_signal(number)
        _, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        return process.returncode, stderr

    def send(self, key: str, body: str = "hello", **fields: Any) -> dict[str, Any]:
        defaults = {"client_id": "c", "idempotency_key": key, "sender_repo": "operator", "target_repo": "api"}
        return self.client.call("send", **{**defaults, "body": body, **fields})

    def register(self, kind: str, target: dict[str, Any], **fields: Any) -> dict[str, Any]:
        defaults = {"name": "e", "repos": ["api"], "kind": kind, "target": target}
        return self.client.call("register", **{**defaults, **fields})

    def message(self, message_id: str) -> dict[str, Any]:
        return self.client.call("message", message_id=message_id)["message"]

    def until_state(self, message_id: str, *wanted: str) -> dict[str, Any]:
        """Wait until the message is in one of the given states, and return it."""

        def poll() -> Any:
            message = self.message(message_id)
            return message if message["state"] in wanted else None

        return until(poll, f"{message_id} to be {wanted}")

    def close(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.communicate()


class Tmux:
    """A private tmux server that is stopped after the test."""

    def __init__(self, directory: Path) -> None:
        self.socket = str(directory / "t")
        self.directory = directory
        self.count = 0

    def __call__(self, *words: str) -> str:
        ran = subprocess.run(
            ["tmux", "-u", "-S", self.socket, "-f", "/dev/null", *words],
            capture_output=True,
            text=True,
            check=False,
            env=os.environ | {"LC_ALL": "C.UTF-8"},
        )
        assert ran.returncode == 0, ran.stderr
        return ran.stdout.strip()

    def pane(self, *command: str, size: tuple[int, int] = (120, 40)) -> str:
        """Run a command in a new session and return the pane id."""
        self.count += 1
        width, height = map(str, size)
        return self(
            "new-session",
            "-d",
            "-x",
            width,
            "-y",
            height,
            "-s",
            f"s{self.count}",
            "-P",
            "-F",
            "#{pane_id}",
            *command,
        )

    def composer(self, *options: str, **settings: Any) -> tuple[str, Log]:
        """Start `composer.py` in a pane, wait until it is drawn, and return the pane id and its log."""
        log = Log(self.directory / f"log{self.count}")
        pane = self.pane(
            sys.executable, str(HERE / "composer.py"), "--log", str(log.path), *options, **settings
        )
        until(lambda: log.events("start"), "the composer to start")
        return pane, log

    def screen(self, pane: str) -> str:
        return self("capture-pane", "-p", "-J", "-t", pane)

    def close(self) -> None:
        subprocess.run(["tmux", "-S", self.socket, "kill-server"], capture_output=True, check=False)


class Log:
    """The JSON event log written by a fake terminal application."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def lines(self) -> list[dict[str, Any]]:
        if not self.path.exists():
            return []
        return [json.loads(line) for line in self.path.read_text().split("\n")[:-1]]

    def events(self, kind: str) -> list[dict[str, Any]]:
        return [line for line in self.lines() if line["event"] == kind]

    def submitted(self) -> list[str]:
        return [line["text"] for line in self.events("submit")]


@pytest.fixture
def directory() -> Iterator[Path]:
    """Create a temporary directory whose path is short enough for Unix sockets."""
    path = Path(tempfile.mkdtemp(prefix="tw"))
    yield path
    shutil.rmtree(path, ignore_errors=True)


@pytest.fixture
def wake_harness(directory: Path, world: World) -> Iterator[WakeHarness]:
    wake_harness = WakeHarness(directory, world)
    yield wake_harness
    wake_harness.close()


@pytest.fixture
def daemon(directory: Path) -> Iterator[Daemon]:
    daemon = Daemon(directory)
    yield daemon
    daemon.close()


@pytest.fixture
def tmux(directory: Path) -> Iterator[Tmux]:
    tmux = Tmux(directory)
    yield tmux
    tmux.close()
