"""Find the directory in which Tessera keeps a checkout's private clone, worktrees and caches.

A checkout that is moved keeps its state directory. A copy of a checkout gets a new one.

The directory is below `state_home()`, and a file in the checkout's git directory has its name. An *area* is a
directory that holds the checkout's worktrees: normally one in `worktrees_home()`, or else the state
directory.
"""

from __future__ import annotations

import os
import shutil
import stat
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Final

from tessera.core.locations.git_layout import OWNER_FILE, REPOSITORIES, VISIBLE_HOME, is_checkout
from tessera.core.locations.private_state import POINTER, UNSAFE, of_git_dir, read_text, state_home
from tessera.core.runtime import Runtime
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository.git.checkout import Checkout

SANDBOX_FILE: Final = "sandbox.json"  # in the state directory; exists while the sandbox is on
_CONFIRMED: Final = "tessera/settings-confirmed"  # exists there, except after version 0.8 or earlier
_GIT_CRYPT_DECLINED: Final = "tessera/git-crypt-declined"  # exists there if agents are not to get the key
KEEPS_WORKTREES: Final = "keep-worktrees"  # a file in a state directory that must be self-contained


def visible_part(path: Path) -> Path:
    """Return `path` up to its first component that starts with a dot."""
    return Path(*takewhile(lambda part: not part.startswith("."), path.parts))


def worktrees_home() -> Path:
    """Return the directory with the worktrees of all checkouts, by default `~/tessera-worktrees`.

    It is next to the hidden directory that contains the state. If the state is not hidden, or that place is
    shared with other users or is a project's checkout, the worktrees stay with the state.

    Why: docs/decisions/coding-agents.md#worktrees-have-a-visible-path
    """
    state = state_home()
    parent = visible_part(state)
    home = parent / VISIBLE_HOME
    is_new = not os.path.lexists(home)
    with suppress(OSError):
        status = (parent if is_new else home).lstat()
        is_own = (
            status.st_uid == os.geteuid()
            and stat.S_ISDIR(status.st_mode)
            and not status.st_mode & stat.S_IWOTH
        )
        is_project = is_checkout(parent) and parent != Path.home().resolve()
        may_leave = parent != state and not (state / KEEPS_WORKTREES).exists()
        if may_leave and is_own and (not is_new or (os.access(parent, os.W_OK) and not is_project)):
            return home
    return state / REPOSITORIES


def homes() -> tuple[Path, Path]:
    """Return the directories with the state and the worktrees of all checkouts."""
    return state_home(), worktrees_home()


def signing_directory() -> Path:
    """Return the directory with this machine's signing keys, which no sandbox may read."""
    return state_home() / "signing"


def find(checkout: Checkout) -> Path | None:
    """Return a checkout's state directory, or None if it has none yet."""
    return of_git_dir(checkout.git_dir)


def areas(state: Path | None) -> list[Path]:
    """Return the directories that may hold a checkout's worktrees, given its state directory, if any.

    New worktrees go in the first. Earlier releases kept all of them in the state directory.
    """
    return list(dict.fromkeys([worktrees_home() / state.name, state])) if state else []


def was_used(checkout: Checkout) -> bool:
    """Return True if agents have been set up in a checkout, even if their state is gone."""
    return (checkout.git_dir / POINTER).exists()


def has_confirmed_settings(checkout: Checkout) -> bool:
    """Return True if whatever a checkout's `swarm.toml` says is the user's choice."""
    return (checkout.git_dir / _CONFIRMED).exists()


def confirm_settings(checkout: Checkout) -> None:
    """Record that a checkout's `swarm.toml` has no unsafe value that the user has not chosen."""
    marker = checkout.git_dir / _CONFIRMED
    marker.parent.mkdir(exist_ok=True)
    marker.touch()


def has_declined_git_crypt(checkout: Checkout) -> bool:
    """Return True if the user has answered that agents do not get the checkout's git-crypt key."""
    return (checkout.git_dir / _GIT_CRYPT_DECLINED).exists()


def decline_git_crypt(checkout: Checkout) -> None:
    """Record that agents do not get the checkout's git-crypt key, so that the user is not asked again."""
    marker = checkout.git_dir / _GIT_CRYPT_DECLINED
    marker.parent.mkdir(exist_ok=True)
    marker.touch()


def ensure(checkout: Checkout, runtime: Runtime) -> Path:
    """Return a checkout's state directory, creating it if necessary."""
    pointer = checkout.git_dir / POINTER
    pointer.parent.mkdir(exist_ok=True)
    with locked(pointer.with_suffix(".lock")):
        if not was_used(checkout):
            confirm_settings(checkout)
        directory = find(checkout)
        if directory is None:
            name = f"{UNSAFE.sub('-', checkout.root.name)[:32]}-{runtime.new_id('')[-8:].lower()}"
            directory = state_home() / REPOSITORIES / name
            directory.mkdir(mode=0o700, parents=True)
            write_atomically(pointer, os.fsencode(name))
        for area in areas(directory):
            area.parent.mkdir(mode=0o700, exist_ok=True)
            area.mkdir(mode=0o700, exist_ok=True)
            if read_text(area / OWNER_FILE) != str(checkout.git_dir):
                area.chmod(0o700)  # a running team may have recreated it after the user deleted it
                write_atomically(area / OWNER_FILE, os.fsencode(checkout.git_dir))
    return directory


def remove(checkout: Checkout) -> None:
    """Delete a checkout's state directory and its worktrees."""
    for area in areas(find(checkout)):
        remove_tree(area)
    with suppress(OSError):  # other checkouts use it
        worktrees_home().rmdir()
    pointer = checkout.git_dir / POINTER
    answers = (checkout.git_dir / _CONFIRMED, checkout.git_dir / _GIT_CRYPT_DECLINED)
    for file in (pointer, pointer.with_suffix(".lock"), *answers):
        file.unlink(missing_ok=True)
    with suppress(OSError):  # the directory holds the store
        pointer.parent.rmdir()


def remove_tree(path: Path) -> None:
    """Delete a directory tree, including read-only directories. Never follow a symbolic link."""
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
        return
    shutil.rmtree(path, ignore_errors=True)
    for parent, names, _ in os.walk(path):
        for directory in (Path(parent), *(Path(parent, name) for name in names)):
            with suppress(OSError):
                if not directory.is_symlink():
                    directory.chmod(stat.S_IRWXU)
    shutil.rmtree(path, ignore_errors=True)
