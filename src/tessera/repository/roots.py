"""Find the checkout in which agents have worked. Where none has, this runs no git and imports little.

The *checkout* is the user's own working tree. A directory in one of Tessera's worktrees leads to the checkout
that owns it.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.core.locations import git_layout
from tessera.core.locations.git_layout import git_directory_of_owner
from tessera.core.locations.repository_store import CONTROL_DIRECTORY, STATE


def root_of(directory: Path) -> Path | None:
    """Return the root of the checkout that contains `directory`, if agents have ever worked there.

    Otherwise return None.
    """
    if owner := git_directory_of_owner(directory):
        directory = git_layout.checkout_of(owner)
    candidates = (directory, *directory.parents)
    for path in candidates:
        if (path / CONTROL_DIRECTORY / ".gitignore").exists():
            return path
    if not any(map(git_layout.is_checkout, candidates)):
        return None
    if (layout := git_layout.layout_of(directory)) and not (layout.git_dir / STATE).exists():
        return None
    from tessera.repository.git import state_directory
    from tessera.repository.git.checkout import Checkout
    from tessera.repository.git.command import GitError

    with suppress(InvalidRequest, GitError):
        checkout = Checkout(directory)
        return checkout.root if state_directory.find(checkout) else None
    return None
