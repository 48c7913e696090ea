"""Give sandboxes the Git LFS files that have been committed, and no others.

The user's LFS directory also has the files that they have only staged or stashed. So Tessera's private clone
gets an LFS directory of its own, with a hard link to each file whose pointer is in the clone. Git LFS finds
it there because an agent's repository borrows the clone's objects.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.disk_writes import atomic_write
from tessera.repository.git.clone import Clone

_OBJECT_ID: Final = re.compile(r"[0-9a-f]{64}")
_POINTER: Final = "version https://git-lfs.github.com/spec/v1\noid sha256:{}\nsize {}\n"


def provide(clone: Clone) -> Path:
    """Bring the clone's LFS directory up to date, and return the directory with its files."""
    source = clone.lfs_store / "objects"
    objects = clone.git_dir / "lfs" / "objects"
    if not (source.is_dir() or objects.is_dir()):
        return objects
    _create(clone, objects.parent)
    stored = _files_in(source)
    provided = _files_in(objects)
    for name in provided - stored:  # the user has pruned it
        (objects / name).unlink(missing_ok=True)
    for name in _committed(clone, source, stored - provided):
        (objects / name).parent.mkdir(parents=True, exist_ok=True)
        with suppress(FileExistsError, FileNotFoundError):  # another worker, or `git lfs prune`, was faster
            _link_or_copy(source / name, objects / name)
    return objects


def _create(clone: Clone, directory: Path) -> None:
    """Create the clone's LFS directory. Hard links need it to be on the file system of the user's."""
    is_elsewhere = clone.lfs_store.exists() and clone.lfs_store.stat().st_dev != clone.git_dir.stat().st_dev
    if is_elsewhere and not directory.exists():
        beside_users = clone.lfs_store / "tessera" / clone.state.name
        beside_users.mkdir(parents=True, exist_ok=True)
        directory.unlink(missing_ok=True)  # a link to where the checkout used to be
        with suppress(FileExistsError):
            directory.symlink_to(beside_users)
    (directory / "objects").mkdir(parents=True, exist_ok=True)


def _files_in(objects: Path) -> set[str]:
    """Return the relative paths of the files in an LFS directory."""
    names = (name for _, _, names in os.walk(objects) for name in names if _OBJECT_ID.fullmatch(name))
    return {f"{name[:2]}/{name[2:4]}/{name}" for name in names}


def _committed(clone: Clone, source: Path, names: set[str]) -> list[str]:
    """Return those of the LFS files `names` whose pointers are among the clone's objects."""
    algorithm = dict(clone.format_settings).get("extensions.objectformat", "sha1")
    by_pointer = {}
    for name in names:
        with suppress(FileNotFoundError):
            pointer = _POINTER.format(os.path.basename(name), (source / name).stat().st_size).encode()
            by_pointer[hashlib.new(algorithm, b"blob %d\0%s" % (len(pointer), pointer)).hexdigest()] = name
    if not by_pointer:
        return []
    # Unlike `cat-file`, this does not try to fetch what a partial clone lacks.
    command = ("rev-list", "--objects", "--missing=allow-any", "--ignore-missing", "--stdin")
    present = clone.git.text(*command, stdin="".join(f"{blob}\n" for blob in by_pointer).encode())
    return [by_pointer[blob] for blob in present.split()]


def _link_or_copy(source: Path, target: Path) -> None:
    try:
        target.hardlink_to(source)
    except FileExistsError:
        raise
    except OSError:  # the file system has no hard links
        with source.open("rb") as file, atomic_write(target, sync=False) as output:
            shutil.copyfileobj(file, output)
