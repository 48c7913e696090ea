"""Distinguish the files that `results --output` has written from the user's, which it must not replace.

For each output, a note in the state directory has the digest of its content. The file becomes the user's when
it is edited, or when tasks are added from it. So is any file without a note, such as another machine's.
"""

from __future__ import annotations

import hashlib
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.locations.private_state import state_home

_FAILURES: Final = (OSError, RuntimeError)  # the latter if the user has no home directory


def is_replaceable(file: Path) -> bool:
    """Return True if a file is missing or empty, or is an earlier output that has not changed."""
    if not file.exists() or file.stat().st_size == 0:
        return True
    with suppress(*_FAILURES):
        return _note(file).read_bytes() == _digest(file)
    return False


def remember(file: Path) -> None:
    """Record that a file has been written as an output."""
    with suppress(*_FAILURES):
        note = _note(file)
        note.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        note.parent.mkdir(mode=0o700, exist_ok=True)
        note.write_bytes(_digest(file))


def forget(file: Path) -> None:
    """Record that a file is now the user's."""
    with suppress(*_FAILURES):
        _note(file).unlink()


def _note(file: Path) -> Path:
    return state_home() / "outputs" / hashlib.sha256(os.fsencode(file.resolve())).hexdigest()


def _digest(file: Path) -> bytes:
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").digest()
