"""Start the background supervisor.

The work is done by the program `supervisor/lead_requests.py`. That is a separate process, because it needs
the environment of the user's terminal, of which Codex gives its MCP servers only a part.

The *supervisor* runs the agents for the tasks that a *lead*, the agent in the user's terminal, delegates.
`Records` are the files that both share, including the user's *consent* to starting agents.
"""

from __future__ import annotations

import subprocess
import sys
import threading
import weakref
from collections.abc import Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import IO, Final, TypeVar

import msgspec

from tessera.agent_programs import PROGRAMS
from tessera.core.redaction import redact
from tessera.core.text.safe_text import last_lines
from tessera.team.started.records import (
    Listing,
    Offer,
    Records,
    Repair,
    Repaired,
    Start,
    Started,
    SupervisorReport,
)
from tessera.wake.presence import Process

ERROR_CHARS_MAX: Final = 800
Response = TypeVar("Response", Started, Repaired, Offer)
# The variables of the lead's session and terminal, with which an agent could reach the lead or pass for it.
_PRIVATE: Final = (
    *(name for agent in PROGRAMS.values() for name in (*agent.session_variables, *agent.marker_variables)),
    *("AGENT", "AI_AGENT", "TMUX", "TMUX_PANE", "CLAUDE_JOB_*", "CLAUDE_PROJECT_DIR", "CLAUDE_CODE_CHILD_*"),
    *("CLAUDE_CODE_LAUNCHED_BY_*", "CLAUDE_CODE_MESSAGING_*", "CLAUDE_CODE_PERSONS_*"),
    *("CLAUDE_CODE_SESSION_*", "CLAUDE_CODE_SSE_PORT", "CODEX_INTERNAL_*", "CODEX_MANAGED_*"),
    *("OPENCODE_PID", "OPENCODE_SERVER_*", "TESSERA_WAKE_ENDPOINT"),
)


class Launcher:
    """Starts the supervisor of one checkout's repository.

    Its process stays for as long as a supervisor runs, so that the next request need not start Python.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._program: _Program | None = None
        self._asking = threading.Lock()  # the thread of a cancelled call may still await its response

    def launch(self, request: Start, environ: Mapping[str, str]) -> Started:
        """Start the supervisor, unless it runs. Do not wait for its agents."""
        with self._asking:
            return self._ask(request, environ)

    def _ask(self, request: Start, environ: Mapping[str, str]) -> Started:
        if self._program and self._program.env == _without_private_variables(environ):
            with suppress(_NoResponse):  # it has exited
                return self._program.ask(request, Started)
        try:
            self._program = _Program("start", self._directory, environ)
            return self._program.ask(request, Started)
        except (OSError, _NoResponse) as error:
            return _failure(Started, error)


def repair(request: Repair, directory: Path, environ: Mapping[str, str]) -> Repaired:
    """Store, try or apply the settings that a lead proposes."""
    return _call("repair", request, Repaired, directory, environ)


def list_models(request: Listing, directory: Path, environ: Mapping[str, str]) -> Offer:
    """Ask the program of an `[[agents]]` block for its models and efforts."""
    return _call("models", request, Offer, directory, environ)


def _call(
    kind: str,
    request: Start | Repair | Listing,
    response: type[Response],
    directory: Path,
    environ: Mapping[str, str],
) -> Response:
    try:
        return _Program(kind, directory, environ).ask(request, response, is_last=True)
    except (OSError, _NoResponse) as error:
        return _failure(response, error)


def _failure(response: type[Response], cause: Exception) -> Response:
    return response(
        redact(f"Tessera could not start its supervisor: {cause}\nRun `tessera team` to check it")
    )


def _without_private_variables(environ: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value
        for name, value in environ.items()
        if not any(fnmatchcase(name, pattern) for pattern in _PRIVATE)
    }


class _NoResponse(Exception):
    """A program has exited without a response. The message is the end of its stderr."""


class _Program:
    """A `lead_requests` process, which responds to lines of JSON. It exits once this object is gone."""

    def __init__(self, kind: str, directory: Path, environ: Mapping[str, str]) -> None:
        self.env = _without_private_variables(environ)
        self._process = process = subprocess.Popen(  # noqa: S603 - Tessera's own module
            (sys.executable, "-P", "-m", "tessera.team.supervisor.lead_requests", kind),
            cwd=directory,
            env=self.env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # so that it survives the terminal
        )
        threading.Thread(target=process.wait, daemon=True).start()
        weakref.finalize(self, _close, process.stdin, process.stdout)

    def ask(
        self, request: Start | Repair | Listing, response: type[Response], *, is_last: bool = False
    ) -> Response:
        """Send a request, and return the first line that is a response. Any others are diagnostics."""
        stdin = self._process.stdin
        assert stdin is not None
        with suppress(BrokenPipeError):
            stdin.write(msgspec.json.encode(request) + b"\n")
            stdin.flush()
        if is_last:
            _close(stdin)
        output = b""
        for line in self._process.stdout or ():
            with suppress(msgspec.MsgspecError):
                return msgspec.json.decode(line, type=response)
            output += line
        raise _NoResponse(last_lines(output.decode(errors="replace"), ERROR_CHARS_MAX))


def _close(*streams: IO[bytes] | None) -> None:
    for stream in filter(None, streams):
        with suppress(BrokenPipeError):
            stream.close()


def start_supervisor(records: Records, environ: Mapping[str, str], *, renews: bool = False) -> str:
    """Start the supervisor, unless it runs. Return why it cannot run, or "". See `Start` for `renews`."""
    consent = records.consent()
    if (refusal := records.refusal()) or consent is None or not records.needs_start(renews=renews):
        return refusal
    problem = _call("start", Start(renews=renews), Started, Path(consent.root), environ).problem
    if problem and not records.running():
        with suppress(OSError):  # a full disk is reported separately
            records.save(SupervisorReport(Process(0, ""), is_on_demand=True, problem=problem))
    return problem
