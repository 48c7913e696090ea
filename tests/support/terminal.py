"""Run a command with one of its streams on a terminal."""

import os
import pty
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress


def run_on_terminal(command, stream, *, env=None, check=True, **options):
    """Run `command` with `stream` ("stdout" or "stderr") on a terminal, and capture both as text."""
    screen, terminal = pty.openpty()
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, stream: terminal}
    env = {**os.environ, "TERM": "xterm", "COLUMNS": "100", **(env or {})}
    with ThreadPoolExecutor() as pool, open(terminal, "wb"):
        # A terminal buffers little, and a progress bar draws more frames the longer it runs.
        shown = pool.submit(_read_until_closed, screen)
        ran = subprocess.run(command, env=env, check=check, text=True, timeout=120, **streams, **options)
    setattr(ran, stream, shown.result())
    return ran


def _read_until_closed(screen):
    shown = b""
    with suppress(OSError):  # Linux raises EIO when the other side closes
        while piece := os.read(screen, 65_536):
            shown += piece
    os.close(screen)
    return shown.decode()
