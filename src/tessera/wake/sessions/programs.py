"""The supported agent programs, keyed by name."""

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
# The version of each program that delivery was tested with, as shown by `wake doctor`.
TESTED_VERSIONS: Final[Mapping[str, str]] = {"claude": "2.1.357", "codex": "0.177.3", "opencode": "1.19.5"}
