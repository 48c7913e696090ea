"""Run a service in a subprocess, or crash a command at a chosen point."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

DEATH = 137  # the exit code of a process that was ended at a crash point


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
