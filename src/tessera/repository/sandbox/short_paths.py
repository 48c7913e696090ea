"""Give each worktree's temporary directory a short alias, using a symbolic link.

Programs create Unix sockets in `TMPDIR`, and the path of a socket is limited to 107 bytes.
"""

from __future__ import annotations

import tempfile
import threading
from pathlib import Path
from typing import Final

from tessera.core.system.temporary_directories import TemporaryDirectory, sweep
from tessera.repository.sandbox.policy import Policy

ALIAS_PREFIX: Final = "tessera-tmp-"
PARENT_CHARS_MAX: Final = 20  # if the user's own `TMPDIR` is longer, aliases go in /tmp


class ShortPaths:
    """Shortens each sandbox's `TMPDIR` path with a symbolic link. Thread-safe.

    Programs create Unix sockets in `TMPDIR`, and a socket's path is limited to 107 bytes.
    """

    def __init__(self) -> None:
        self._holders: dict[Path, TemporaryDirectory] = {}  # by worktree
        self._lock = threading.Lock()

    def holder(self, policy: Policy) -> Path:
        """Return the directory that contains a worktree's short `TMPDIR` alias. Create it on first use."""
        with self._lock:
            holder = self._holders.get(policy.directory)
            if holder is None:
                usual = tempfile.gettempdir()
                # sandbox-runtime cannot expose anything in /dev.
                is_usable = len(usual) <= PARENT_CHARS_MAX and not usual.startswith("/dev/")
                parent = None if is_usable else Path("/tmp")  # noqa: S108
                sweep(ALIAS_PREFIX, parent)
                holder = self._holders[policy.directory] = TemporaryDirectory(ALIAS_PREFIX, parent)
                # The link leads to the parent, because some programs reject a TMPDIR that is a link.
                (holder.path / "private").symlink_to(policy.temporary.parent)
        return holder.path

    def temporary_directory(self, policy: Policy) -> Path:
        """Return an alias for the sandbox's temporary directory, short enough for Unix sockets."""
        return self.holder(policy) / "private" / policy.temporary.name

    def release(self, directory: Path) -> None:
        """Delete a worktree's short `TMPDIR` alias. `directory` is the worktree's path."""
        with self._lock:
            if holder := self._holders.pop(directory, None):
                holder.remove()
