"""Start the wake service when an agent needs it. The service then exits once it is no longer used."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tessera.core.runtime import Runtime
from tessera.wake.paths import make_private, state_directory

RESTART_US: Final = 10_000_000  # between attempts
LOG_BYTES_MAX: Final = 1 << 20  # a longer log is emptied at the next start
_PRIVATE: Final = ("TESSERA_KEY", "CLAUDE_CODE_MESSAGING_TOKEN")  # the service outlives their agent


def log_path(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the log of a service that was started on demand."""
    return state_directory(environ) / "service.log"


class ServiceStarter:
    """Starts the wake service. If several processes do so, all services but one exit immediately."""

    def __init__(self, environ: Mapping[str, str], runtime: Runtime) -> None:
        self._environ, self._runtime = environ, runtime
        self._process: subprocess.Popen[bytes] | None = None
        self._started_us: int | None = None

    def __call__(self) -> None:
        """Start the service, unless an earlier start may still succeed."""
        now_us = self._runtime.elapsed_us()
        if self._process is not None and self._process.poll() is None:
            return
        if self._started_us is not None and now_us - self._started_us < RESTART_US:
            return
        self._started_us = now_us
        make_private(state_directory(self._environ))
        path = log_path(self._environ)
        is_long = path.exists() and path.stat().st_size > LOG_BYTES_MAX
        with path.open("wb" if is_long else "ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "tessera", "wake", "serve", "--until-unused"],
                env={name: value for name, value in self._environ.items() if name not in _PRIVATE},
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # so that it survives the terminal, for the other agents
            )
