"""A table from each agent program's name to the module that finds and prompts its sessions."""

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
