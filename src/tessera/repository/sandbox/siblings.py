"""Make paths such as `../library` lead from a worktree to what they name beside the user's checkout.

Only the paths in `read` and `write` under `[sandbox]` are provided.

Such a path is called a *sibling*. It is mounted at the same place relative to the worktree, or linked there
if the sandbox has no mounts.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tessera.repository import config
from tessera.repository.git.clone import content_of
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import Worktree
from tessera.repository.sandbox.policy import Mode, Mount, Policy

_COPIES: Final = "siblings"  # in a worktree's private directory
_NOT_COPIED: Final = shutil.ignore_patterns(".git", ".venv", "venv", ".tox", "node_modules", "__pycache__")


class _Sibling(NamedTuple):
    original: Path
    place: Path  # where the worktree's files expect it
    copy: Path  # exists only if installing it writes to it
    mode: Mode


def copy_packages(worktree: Worktree, settings: config.Sandbox, hidden: tuple[Path, ...]) -> None:
    """Copy the read-only siblings that setuptools builds, because it writes to the source directory."""
    remove_tree(worktree.private / _COPIES)
    for sibling in _siblings(worktree, settings, hidden):
        pyproject = content_of(sibling.original / "pyproject.toml")
        has_other_backend = b"build-backend" in pyproject and b"setuptools" not in pyproject
        is_package = pyproject or (sibling.original / "setup.py").exists()
        if sibling.mode is Mode.READ and is_package and not has_other_backend:
            with suppress(shutil.Error):  # such as a socket; all other files are copied
                shutil.copytree(sibling.original, sibling.copy, symlinks=True, ignore=_NOT_COPIED)


def mounts(worktree: Worktree, settings: config.Sandbox, policy: Policy) -> Iterator[Mount]:
    """Yield a mount for each sibling whose place is free in a sandbox with `policy`."""
    taken = [*policy.paths, *policy.links]
    for original, place, copy, mode in _siblings(worktree, settings, policy.secrets):
        is_free = policy.mode_of(place) is Mode.HIDDEN and not any(
            path.is_relative_to(place) for path in taken
        )
        if is_free and policy.mode_of(original) is not Mode.HIDDEN:
            yield Mount(copy, place, Mode.WRITE) if copy.is_dir() else Mount(original, place, mode)


def link(worktree: Worktree, settings: config.Sandbox) -> None:
    """Create symbolic links instead, for a backend without mounts. None is created outside Tessera's area."""
    for original, place, _, _ in _siblings(worktree, settings, ()):
        if place.parent.resolve().is_relative_to(worktree.area) and not os.path.lexists(place):
            with suppress(FileExistsError):  # another worktree was faster
                place.parent.mkdir(parents=True, exist_ok=True)
                place.symlink_to(original)


def _siblings(worktree: Worktree, settings: config.Sandbox, hidden: tuple[Path, ...]) -> Iterator[_Sibling]:
    """Yield the siblings, parents first. One with a `hidden` path in it is left out, as that would show."""
    root = worktree.clone.checkout.root
    modes = dict.fromkeys(settings.read, Mode.READ) | dict.fromkeys(settings.write, Mode.WRITE)
    entries = {os.path.normpath(entry): mode for entry, mode in modes.items()}
    for index, (entry, mode) in enumerate(sorted(entries.items())):
        original = (root / entry).resolve()
        has_hidden = any(path.resolve().is_relative_to(original) for path in (root, *hidden))
        if entry.startswith("../") and original.exists() and not has_hidden:
            place = Path(os.path.normpath(worktree.path / entry))
            yield _Sibling(original, place, worktree.private / _COPIES / f"{index}-{original.name}", mode)
