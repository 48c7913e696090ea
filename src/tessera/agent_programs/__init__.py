"""The supported agent programs (Claude Code, Codex and others), each with an `AgentProgram` record.

Hooks import this package on every agent event, so it must stay quick to import.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Final

from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.codex import CODEX
from tessera.agent_programs.gemini import GEMINI
from tessera.agent_programs.opencode import OPENCODE
from tessera.agent_programs.qwen import QWEN
from tessera.agent_programs.record import AgentProgram

PROGRAMS: Final[Mapping[str, AgentProgram]] = {
    program.name: program for program in (CLAUDE, CODEX, OPENCODE, GEMINI, QWEN)
}
# The programs that Tessera's own tests run. Only these can run interactively and be prompted directly.
TESTED: Final = tuple(name for name, program in PROGRAMS.items() if program.tested_version)


def marker_in(environ: Mapping[str, str]) -> str | None:
    """Return the name of a variable which shows that an agent started this process, or None."""
    names = (
        "TESSERA_WORKTREE",
        *(name for program in PROGRAMS.values() for name in program.marker_variables),
    )
    return next((name for name in names if environ.get(name)), None)


def program_of(command: Sequence[str]) -> AgentProgram | None:
    """Return the agent program that a command starts, judging by its file name, or None."""
    return PROGRAMS.get(os.path.basename(command[0])) if command else None
