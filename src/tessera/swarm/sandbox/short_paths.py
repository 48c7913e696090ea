"""Give each worktree's temporary directory a short path, because a Unix socket's may have only 107 bytes."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Final

from tessera.core.temporary_directories import TemporaryDirectory, sweep
from tessera.swarm.sandbox.policy import Policy

PREFIX: Final = "tessera-tmp-"


class ShortPaths:
    """Links in the system's temporary directory, for backends that cannot mount. Safe to use in threads."""

    def __init__(self) -> None:
        self._holders: dict[Path, TemporaryDirectory] = {}  # by worktree
        self._lock = threading.Lock()

    def holder(self, policy: Policy) -> Path:
        """Return the directory that holds a worktree's link, and create both if necessary."""
        with self._lock:
            if (holder := self._holders.get(policy.directory)) is None:
                sweep(PREFIX)
                holder = self._holders[policy.directory] = TemporaryDirectory(PREFIX)
                # The link leads to the parent, because some programs reject a TMPDIR that is a link.
                (holder.path / "private").symlink_to(policy.temporary.parent)
        return holder.path

    def temporary_directory(self, policy: Policy) -> Path:
        """Return the short path of `policy.temporary`."""
        return self.holder(policy) / "private" / policy.temporary.name

    def release(self, directory: Path) -> None:
        """Remove a worktree's link."""
        with self._lock:
            if holder := self._holders.pop(directory, None):
                holder.remove()
