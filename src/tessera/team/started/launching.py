"""Run the program that checks the user's consent, takes snapshots and becomes the supervisor.

It is a separate process, because it needs the environment of the user's terminal, of which Codex gives its
MCP servers only a part.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from tessera.agent_programs import PROGRAMS
from tessera.core.credentials.redaction import redact
from tessera.core.text.safe_text import last_lines
from tessera.team.started.models import Offer
from tessera.team.started.proposal import Repair, Repaired
from tessera.team.started.records import Start, Started

ERROR_CHARS_MAX: Final = 800
Response = TypeVar("Response", Started, Repaired, Offer)
# The variables of the lead's session and terminal, with which an agent could reach the lead or pass for it.
_PRIVATE: Final = (
    *(name for each in PROGRAMS.values() for name in (*each.session_variables, *each.marker_variables)),
    *("AGENT", "AI_AGENT", "TMUX", "TMUX_PANE", "CLAUDE_JOB_*", "CLAUDE_PROJECT_DIR", "CLAUDE_CODE_CHILD_*"),
    *("CLAUDE_CODE_LAUNCHED_BY_*", "CLAUDE_CODE_MESSAGING_*", "CLAUDE_CODE_PERSONS_*"),
    *("CLAUDE_CODE_SESSION_*", "CLAUDE_CODE_SSE_PORT", "CODEX_INTERNAL_*", "CODEX_MANAGED_*"),
    *("OPENCODE_PID", "OPENCODE_SERVER_*", "TESSERA_WAKE_ENDPOINT"),
)


def launch(request: Start, directory: Path, environ: Mapping[str, str]) -> Started:
    """Start the supervisor of the repository that contains `directory`. Do not wait for its agents."""
    return _call("main", request, Started, directory, environ)


def repair(request: Repair, directory: Path, environ: Mapping[str, str]) -> Repaired:
    """Store, try or apply the settings that a lead proposes."""
    return _call("repair", request, Repaired, directory, environ)


def list_models(block: str, directory: Path, environ: Mapping[str, str]) -> Offer:
    """Ask the program of an `[[agents]]` block for its models."""
    return _call("models", block, Offer, directory, environ)


def _call(
    module: str,
    request: Start | Repair | str,
    response: type[Response],
    directory: Path,
    environ: Mapping[str, str],
) -> Response:
    env = {
        name: value
        for name, value in environ.items()
        if not any(fnmatchcase(name, pattern) for pattern in _PRIVATE)
    }
    try:
        result = subprocess.run(  # noqa: S603 - Tessera's own module
            (sys.executable, "-P", "-m", f"tessera.swarm.on_demand.{module}"),
            input=msgspec.json.encode(request),
            cwd=directory,
            env=env,
            capture_output=True,
            start_new_session=True,  # so that it survives the terminal
            check=False,
        )
        return msgspec.json.decode(result.stdout, type=response)
    except OSError as error:
        cause = str(error)
    except msgspec.MsgspecError:
        cause = last_lines(result.stderr.decode(errors="replace"), ERROR_CHARS_MAX)
    return response(
        redact(f"Tessera could not start its supervisor: {cause}\nRun `tessera team` to check it")
    )
