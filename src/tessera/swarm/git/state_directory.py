"""Find the directory in which Tessera keeps a checkout's private clone, worktrees and caches.

A checkout that is moved keeps its state directory. A copy of a checkout gets a new one.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.atomic_write import atomic_write
from tessera.core.file_lock import locked
from tessera.core.runtime import real_runtime
from tessera.core.worktree_owner import OWNER_FILE, REPOSITORIES
from tessera.swarm.git.checkout import Checkout

SANDBOX_FILE: Final = "sandbox.json"  # in the state directory; exists while the sandbox is on
_POINTER: Final = "tessera/state"  # in the checkout's git directory
_UNSAFE: Final = re.compile(r"[^A-Za-z0-9_-]+")


def state_home() -> Path:
    """Return Tessera's directory in `$XDG_STATE_HOME`, by default `~/.local/state/tessera`."""
    configured = os.environ.get("XDG_STATE_HOME", "")
    home = Path(configured) if os.path.isabs(configured) else Path.home() / ".local" / "state"
    return home.resolve() / "tessera"


def signing_directory() -> Path:
    """Return the directory with this machine's signing keys, which no sandbox may read."""
    return state_home() / "signing"


def find(checkout: Checkout) -> Path | None:
    """Return a checkout's state directory, or None if it has none yet."""
    name = _read(checkout.git_dir / _POINTER)
    if not name or _UNSAFE.search(name):
        return None
    directory = state_home() / REPOSITORIES / name
    owner = Path(_read(directory / OWNER_FILE) or checkout.git_dir)
    is_copy = owner != checkout.git_dir and _read(owner / _POINTER) == name
    return directory if directory.is_dir() and not is_copy else None


def ensure(checkout: Checkout) -> Path:
    """Return a checkout's state directory, creating it if necessary."""
    pointer = checkout.git_dir / _POINTER
    pointer.parent.mkdir(exist_ok=True)
    with locked(pointer.with_suffix(".lock")):
        directory = find(checkout)
        if directory is None:
            name = f"{_UNSAFE.sub('-', checkout.root.name)[:32]}-{real_runtime().new_id('')[-8:].lower()}"
            directory = state_home() / REPOSITORIES / name
            directory.mkdir(mode=0o700, parents=True)
            _write(pointer, name)
        if _read(directory / OWNER_FILE) != str(checkout.git_dir):
            _write(directory / OWNER_FILE, str(checkout.git_dir))
    return directory


def remove(checkout: Checkout) -> None:
    """Delete a checkout's state directory with everything in it."""
    if directory := find(checkout):
        remove_tree(directory)
    pointer = checkout.git_dir / _POINTER
    pointer.unlink(missing_ok=True)
    pointer.with_suffix(".lock").unlink(missing_ok=True)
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


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""


def _write(file: Path, text: str) -> None:
    with atomic_write(file) as output:
        output.write(os.fsencode(text))
