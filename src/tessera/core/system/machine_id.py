"""A random id for a state directory. Unlike a host name, it differs between two homes or containers."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tessera.core.runtime import Runtime
from tessera.core.system.atomic_write import atomic_write
from tessera.core.system.file_lock import locked

_FILE: Final = "machine-id"


def read(directory: Path) -> str:
    """Return the directory's id, or "" if it has none."""
    try:
        return (directory / _FILE).read_text(errors="replace")
    except OSError:
        return ""


def ensure(directory: Path, runtime: Runtime) -> str:
    """Return the id of an existing directory, creating the id if necessary."""
    with locked(directory / f"{_FILE}.lock", mode=0o600):
        if not read(directory):
            with atomic_write(directory / _FILE, sync=False) as file:
                file.write(runtime.new_id("m_").encode())
        return read(directory)
