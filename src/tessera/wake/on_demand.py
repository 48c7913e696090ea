"""Start the wake service, which delivers prompts to running agents, when an agent needs it.

The service then detaches from that agent, and exits once it is no longer used.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tessera.core.runtime import Runtime
from tessera.wake.paths import make_private, state_directory

RESTART_US: Final = 10_000_000  # the minimum time between attempts to start it
LOG_BYTES_MAX: Final = 1 << 20  # a longer log is emptied at the next start
# Prefixes of the variables that belong to just one session.
_SESSION_PREFIXES: Final = ("TESSERA_KEY", "CLAUDE_CODE_", "CLAUDECODE", "CLAUDE_JOB_")


def log_path(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the log of a service that was started on demand."""
    return state_directory(environ) / "service.log"


def leave_agent() -> None:
    """Continue in a process that does not descend from the agent whose MCP server started this one.

    Claude Code trusts messages from its own descendants. It would never hold a wake for approval, so any of
    the user's processes could prompt it through this service. Call this before starting a thread.
    """
    from tessera.wake.sessions import running_programs

    running_programs.remember_ancestors()
    if os.fork():
        os._exit(0)


class ServiceStarter:
    """Starts the wake service. If several processes do so, all services but one exit immediately."""

    def __init__(self, environ: Mapping[str, str], runtime: Runtime) -> None:
        self._environ = environ
        self._runtime = runtime
        self._started_us: int | None = None

    def __call__(self) -> None:
        """Start the service, unless an earlier start may still succeed."""
        now_us = self._runtime.elapsed_us()
        if self._started_us is not None and now_us - self._started_us < RESTART_US:
            return
        self._started_us = now_us
        make_private(state_directory(self._environ))
        path = log_path(self._environ)
        is_long = path.exists() and path.stat().st_size > LOG_BYTES_MAX
        with path.open("wb" if is_long else "ab") as log:
            subprocess.run(
                [sys.executable, "-P", "-m", "tessera", "wake", "serve", "--until-unused"],
                env={
                    name: value
                    for name, value in self._environ.items()
                    if not name.startswith(_SESSION_PREFIXES)
                },
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # so that it survives the terminal, for the other agents
                check=False,  # the child exits in `leave_agent`, so its code says nothing of the service
            )
