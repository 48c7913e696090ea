"""Keep exact copies of the user's files from before and after a change, and undo the change with them.

The copies are ordinary files with their modes, in the directories `before` and `after`. A path that is in
only one of them was deleted or added. Git converts none of them, so they also have what it does not see.

Why: docs/decisions/coding-agents.md#uncommitted-files-are-a-target-like-any-other
"""

from __future__ import annotations

import filecmp
import os
import shlex
import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tessera.core.documents import agent_files
from tessera.core.limits import SECOND_US
from tessera.core.locations import checkout_update
from tessera.core.runtime import Runtime
from tessera.core.system.disk_writes import sync_directory, write_atomically
from tessera.repository.git.checkout_files import CheckoutFiles, flush
from tessera.repository.git.state_directory import remove_tree

KEPT_SECONDS: Final = 30 * 86_400  # for which a change can be undone
_ROOT: Final = "checkout"  # has the worktree's path, relative so that the repository can move


@dataclass(frozen=True)
class Copies:
    """The versions of the files that one change has touched."""

    directory: Path

    @classmethod
    def named(cls, state: Path, name: str) -> Copies:
        """Return the copies called `name`, in the repository with Tessera's directory `state`."""
        return cls(state / checkout_update.PATCHES / name)

    @property
    def before(self) -> Path:
        """The directory with the originals."""
        return self.directory / "before"

    @property
    def after(self) -> Path:
        """The directory with the files as the change has left them."""
        return self.directory / "after"

    def begin(self, runtime: Runtime) -> None:
        """Create the empty directory, and delete the expired copies and patches beside it."""
        parent = self.directory.parent
        parent.parent.mkdir(exist_ok=True)
        parent.mkdir(mode=0o700, exist_ok=True)
        for path in parent.iterdir():
            with suppress(OSError):
                if path.stat().st_mtime < runtime.now_us() / SECOND_US - KEPT_SECONDS:
                    remove_tree(path)
        remove_tree(self.directory)
        self.directory.mkdir()

    def finish(self, root: Path) -> None:
        """Make the copies durable, and record that they belong to the worktree `root`."""
        flush_tree(self.directory)
        path = os.path.relpath(root.resolve(), self.directory.resolve())
        write_atomically(self.directory / _ROOT, os.fsencode(path))
        sync_directory(self.directory)

    def root(self) -> Path | None:
        """Return the worktree, or None if the copies are missing or unfinished."""
        try:
            return (self.directory / os.fsdecode((self.directory / _ROOT).read_bytes())).resolve()
        except OSError:
            return None

    def names(self) -> list[str]:
        """Return the paths that the change has touched."""
        return sorted({*files_below(self.before), *files_below(self.after)})

    def undo_command(self) -> str:
        """Return the command that takes the change out of the user's files."""
        return shlex.join([agent_files.program(), "undo", str(self.directory)])


def save_originals(files: CheckoutFiles, names: Iterable[str], state: Path) -> None:
    """Keep the files that an update is about to replace, for as long as its journal exists."""
    directory = state / checkout_update.ORIGINALS
    remove_tree(directory)
    directory.mkdir(mode=0o700)
    for name in filter(files.stamp, names):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        try:  # an update never writes into a file, so a link is as good as a copy
            os.link(files.root / name, directory / name, follow_symlinks=False)
        except OSError:
            copy_file(files.root, directory, name)
    flush_tree(directory)


def copy_file(source: Path, destination: Path, name: str) -> None:
    """Copy the file or link `name`, with its mode, from one directory tree to another."""
    copy = destination / name
    copy.parent.mkdir(parents=True, exist_ok=True)
    copy.unlink(missing_ok=True)
    if (source / name).is_symlink():
        copy.symlink_to(os.readlink(source / name))
    else:
        shutil.copy(source / name, copy)


def has_same_bytes(one: Path, other: Path) -> bool:
    """Return True if two files have the same content, or two links the same target."""
    if one.is_symlink() or other.is_symlink():
        return one.is_symlink() and other.is_symlink() and os.readlink(one) == os.readlink(other)
    filecmp.clear_cache()  # it would trust a file's size and time
    return filecmp.cmp(one, other, shallow=False)


def files_below(directory: Path) -> Iterator[str]:
    """Yield the relative paths of the files and links in a directory tree."""
    for parent, subdirectories, names in os.walk(directory):
        links = [name for name in subdirectories if Path(parent, name).is_symlink()]
        yield from (os.path.relpath(f"{parent}/{name}", directory) for name in (*names, *links))


def flush_tree(directory: Path) -> None:
    """Write a directory tree, and its entry in its parent, to disk."""
    for parent, _, names in os.walk(directory):
        flush(Path(parent, name) for name in (*names, "."))
    flush([directory.parent])
