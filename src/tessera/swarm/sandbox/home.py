"""Create a worktree's private, writable home directory, with links to the user's installed tools."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core import untrusted_files
from tessera.swarm.git.state_directory import remove_tree

# Codex runs commands in a login shell. There /etc/profile resets PATH, and the user's profile is not read.
PATH_COPY: Final = "SANDBOX_PATH"
_PROFILES: Final = (".profile", ".zprofile")


def create(private: Path, real: Path, visible: Iterable[Path]) -> None:
    """Create the sandbox's home directory `private`, with links into the user's `real` home directory.

    `visible` lists the paths that the sandbox may read. Each of them that is inside `real` gets a link.

    If `private` already exists, leave it untouched. A sandboxed process may have planted symbolic links in
    it, and writing through those could change files outside the sandbox.
    """
    if private.exists():
        return
    private.parent.mkdir(parents=True, exist_ok=True)
    partial = Path(tempfile.mkdtemp(dir=private.parent))
    linked: set[Path] = set()
    for path in sorted(set(visible), key=lambda path: path.parts):
        if real in path.parents and ".." not in path.parts and linked.isdisjoint(path.parents):
            link = partial / path.relative_to(real)
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(path)
            linked.add(path)
    for name in _PROFILES:
        if real / name not in linked:
            (partial / name).write_text(f'export PATH="${{{PATH_COPY}:-$PATH}}"\n')
    with suppress(OSError):  # another thread was faster
        partial.rename(private)
    remove_tree(partial)


def add_links(private: Path, real: Path, visible: Iterable[Path]) -> None:
    """Add links in the sandbox's home directory `private` that point into the user's `real` home.

    Each path in `visible` that is inside `real` gets a link. Existing files are never replaced.
    """
    for path in visible:
        if real in path.parents and path.exists():
            with (
                suppress(OSError),
                untrusted_files.parent_of(private, path.relative_to(real), create=True) as (directory, name),
            ):
                os.symlink(path, name, dir_fd=directory)
