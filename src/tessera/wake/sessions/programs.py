"""Map each agent program, such as Claude Code, to the module that supports it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tessera.wake.sessions import claude, codex, opencode
from tessera.wake.sessions.session import Program

PROGRAMS: Final[Mapping[str, Program]] = {
    claude.PROGRAM: claude,
    codex.PROGRAM: codex,
    opencode.PROGRAM: opencode,
}
