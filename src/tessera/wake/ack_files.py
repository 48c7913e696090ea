"""Acknowledge wake-up prompts through files, for sandboxed agents that cannot open a socket.

The agent creates a file named after the prompt's id in its repository's `.tessera/acks/` directory.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from itertools import islice
from pathlib import Path

from tessera.wake.limits import ACK_FILES_MAX

DIRECTORY = Path(".tessera") / "acks"
SANDBOXED = frozenset({errno.EPERM, errno.EACCES})  # Errors from connecting to a socket in a sandbox.
_NAME = re.compile(r"^m_[0-9a-f]{16}$")


def found(repository: Path) -> list[str]:
    """Return the wake-up prompt ids that have an acknowledgement file in `.tessera/acks/`.

    Symlinks and other users' files are ignored.
    """
    directory = repository / DIRECTORY
    try:
        if not stat.S_ISDIR(directory.lstat().st_mode):
            return []
        with os.scandir(directory) as entries:
            return sorted(entry.name for entry in islice(filter(_is_ack_file, entries), ACK_FILES_MAX))
    except OSError:
        return []


def _is_ack_file(entry: os.DirEntry[str]) -> bool:
    status = entry.stat(follow_symlinks=False)
    return bool(_NAME.match(entry.name)) and stat.S_ISREG(status.st_mode) and status.st_uid == os.geteuid()


def leave(repository: Path, message_id: str) -> Path:
    """Create the file that acknowledges receipt of a wake-up prompt, and return its path."""
    directory = repository / DIRECTORY
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / message_id
    path.touch(mode=0o600)
    return path


def clear(repository: Path, message_id: str) -> None:
    """Remove an acknowledgement file after the acknowledgement has been stored."""
    (repository / DIRECTORY / message_id).unlink(missing_ok=True)
