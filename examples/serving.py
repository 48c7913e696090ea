"""Run a service as a child process that exits when its standard input closes.

python -m examples.serving STORE

The examples start it with `serving`. In production, run `tessera serve` under systemd or another supervisor.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import tessera

ROOT: Final = Path(__file__).parents[1]  # the directory that contains `examples`
SHUTDOWN_SECONDS: Final = 15


@contextmanager
def serving(store: Path, log: Path | None = None) -> Iterator[str]:
    """Serve a store on a free local port for the duration of the block, and yield the URL."""
    command = [sys.executable, "-m", "examples.serving", str(store.absolute())]
    with (log or store.with_suffix(".log")).open("ab") as file:
        process = subprocess.Popen(
            command,
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=file,
            start_new_session=True,  # Ctrl-C goes only to the parent, which then stops the service cleanly
        )
    with process:
        try:
            assert process.stdout is not None
            url = process.stdout.readline().decode().strip()
            if not url:
                raise RuntimeError(f"the service did not start; see {file.name}")
            yield url
        finally:
            process.terminate()
            try:
                process.wait(SHUTDOWN_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()


def exit_when_stdin_closes() -> None:
    """Send SIGTERM to this process when its standard input closes, which means the parent has exited."""

    def watch() -> None:
        os.read(0, 1)
        os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=watch, daemon=True).start()


def main() -> None:
    """Serve the store given on the command line. The first line on standard output is the URL."""
    exit_when_stdin_closes()
    tessera.serve(started=lambda url: print(url, flush=True), store=sys.argv[1], port=0)


if __name__ == "__main__":
    main()
