"""Run the program that checks the user's consent, takes snapshots and becomes the supervisor.

It is a separate process, because it needs the environment of the user's terminal, of which Codex gives its
MCP servers only a part.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from tessera.agent_programs import PROGRAMS
from tessera.core.credentials.redaction import redact
from tessera.core.text.safe_text import last_lines
from tessera.team.started.records import Start, Started

ERROR_CHARS_MAX: Final = 800
_PROGRAM: Final = (sys.executable, "-P", "-m", "tessera.swarm.on_demand.main")
# Prefixes of further variables that belong to the lead's session, and would let an agent pass for the lead.
_PRIVATE: Final = ("CLAUDE_CODE_MESSAGING_", "CLAUDE_CODE_SESSION_", "CLAUDE_JOB_", "CLAUDE_PROJECT_DIR")


def launch(request: Start, directory: Path, environ: Mapping[str, str]) -> Started:
    """Start the supervisor of the repository that contains `directory`. Do not wait for its agents."""
    own = {name for each in PROGRAMS.values() for name in (*each.session_variables, *each.marker_variables)}
    env = {name: value for name, value in environ.items() if not (name in own or name.startswith(_PRIVATE))}
    try:
        result = subprocess.run(  # noqa: S603 - Tessera's own module
            _PROGRAM,
            input=msgspec.json.encode(request),
            cwd=directory,
            env=env,
            capture_output=True,
            start_new_session=True,  # so that it survives the terminal
            check=False,
        )
        return msgspec.json.decode(result.stdout, type=Started)
    except OSError as error:
        cause = str(error)
    except msgspec.MsgspecError:
        cause = last_lines(result.stderr.decode(errors="replace"), ERROR_CHARS_MAX)
    return Started(redact(f"Tessera could not start its supervisor: {cause}\nRun `tessera team` to check it"))
