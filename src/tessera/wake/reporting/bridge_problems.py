"""The files in which running bridges report to `tessera wake doctor` why they cannot wake an agent."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.disk_writes import write_atomically

PROBLEMS_SECONDS_MAX: Final = 120  # a bridge rewrites its file in every pass, so an older file has no bridge


def problems_path(directory: Path, bridge: str) -> Path:
    """Return the file of the bridge that `bridge` identifies."""
    return directory / f"problems-{hashlib.sha256(bridge.encode()).hexdigest()[:16]}.txt"


def save_problems(file: Path, problems: list[str]) -> None:
    """Replace a bridge's problems. They are also in its log, so a full disk is ignored."""
    with suppress(OSError):
        if problems:
            write_atomically(file, "\n".join(problems).encode(), sync=False)
        else:
            file.unlink()


def current_problems(directory: Path, now_seconds: float) -> Iterator[str]:
    """Yield the problems of all bridges."""
    for file in sorted(directory.glob("problems-*.txt")):
        with suppress(FileNotFoundError):
            if now_seconds - file.stat().st_mtime < PROBLEMS_SECONDS_MAX:
                yield from file.read_text(encoding="utf-8").splitlines()
