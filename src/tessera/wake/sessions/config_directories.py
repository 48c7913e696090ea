"""Configuration directories of agent programs. Kept minimal so that hooks can import it quickly."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

_DIRECTORIES: Final = {"claude": ("CLAUDE_CONFIG_DIR", ".claude"), "codex": ("CODEX_HOME", ".codex")}


def home_of(program: str, environ: Mapping[str, str]) -> Path:
    """Return Claude Code's or Codex's configuration directory, honoring its environment variable."""
    variable, default = _DIRECTORIES[program]
    if override := environ.get(variable):
        return Path(override)
    return Path(environ.get("HOME") or Path.home()) / default
