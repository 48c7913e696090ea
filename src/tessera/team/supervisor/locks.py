"""The lock file of `tessera up`, which holds its process id while it runs."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.wake.system.processes import started

LOCK: Final = "up.lock"


def was_killed(path: Path) -> bool:
    """Return True if the last team exited without cleaning up, and none has started since."""
    with suppress(OSError, ValueError):
        return started(int(path.read_text())) is None
    return False
