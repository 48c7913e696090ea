"""Copy git objects from an agent's repository into Tessera's clone, verifying each one."""

from __future__ import annotations

import hashlib
import re
import shutil
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.atomic_write import atomic_write
from tessera.repository import untrusted_files
from tessera.repository.git.clone import Clone
from tessera.repository.git.command import DISK_FULL, GitError
from tessera.repository.git.state_directory import remove_tree

_OBJECT_FILE: Final = re.compile(r"objects/([0-9a-f]{2}/[0-9a-f]{38,62}|pack/[\w-]+\.(pack|idx))")
_LFS_FILE: Final = re.compile(r"lfs/objects/[0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{64}")
# Old histories, which an agent may fetch and merge, have these harmless flaws.
_TOLERATED: Final = ("zeroPaddedFilemode", "badTimezone", "missingSpaceBeforeDate", "badEmail", "badDate")


class InvalidObjects(GitError):
    """Objects are missing, corrupt or malformed."""


def _import_objects(
    clone: Clone, source: Path, quarantine: Path, wanted: Collection[str], known: Collection[str]
) -> None:
    """Add the `wanted` objects, and all that they refer to, to the clone in one verified pack.

    Args:
        clone: The destination.
        source: The agent's git directory.
        quarantine: A directory that only Tessera can write. The agent's object files are copied here, and
            kept for the next call.
        wanted: Revisions in the form `ID^{TYPE}`.
        known: Commits that the clone already has, so that git can skip their history.

    Raises:
        InvalidObjects: An object is missing, corrupt or malformed. The clone is unchanged.
    """
    _copy_lfs_files(source, clone.lfs_store)
    _copy_object_files(source, quarantine)
    (quarantine / "objects/info/alternates").write_bytes(bytes(clone.git_dir / "objects") + b"\n")
    revisions = "".join(f"{line}\n" for line in (*wanted, *(f"^{commit}" for commit in known)))
    try:
        name = clone.git.text(
            *("-c", "pack.packSizeLimit=0", "pack-objects", "--quiet", "--revs", "--local", "--non-empty"),
            str(quarantine / "new"),
            stdin=revisions.encode(),
            env={"GIT_OBJECT_DIRECTORY": str(quarantine / "objects")},
        )
        if name:  # this computes every id again, and checks that nothing is missing
            strict = "--strict=" + ",".join(f"{flaw}=ignore" for flaw in _TOLERATED)
            clone.git.run("index-pack", "--stdin", strict, stdin=quarantine / f"new-{name}.pack")
    except GitError as error:
        remove_tree(quarantine)
        if DISK_FULL.search(str(error)):
            raise
        raise InvalidObjects(error) from None
    for file in quarantine.glob("new-*"):
        file.unlink()


def _copy_object_files(source: Path, quarantine: Path) -> None:
    """Copy the agent's loose objects and packs to `quarantine`, skipping links and git alternates."""
    for name in ("info", "pack"):
        (quarantine / "objects" / name).mkdir(parents=True, exist_ok=True)
    for name in filter(_OBJECT_FILE.fullmatch, untrusted_files.files(source, "objects")):
        copy = quarantine / name
        if not copy.exists():
            copy.parent.mkdir(exist_ok=True)
            with (
                suppress(FileNotFoundError),  # the agent's git has packed it meanwhile
                untrusted_files.open_file(source, name) as file,
                atomic_write(copy, sync=False) as output,
            ):
                shutil.copyfileobj(file, output)


def _copy_lfs_files(source: Path, store: Path) -> None:
    """Copy the agent's Git LFS files to the LFS directory `store`, skipping any with a wrong hash."""
    for name in filter(_LFS_FILE.fullmatch, untrusted_files.files(source, "lfs/objects")):
        copy = store / name.removeprefix("lfs/")
        if not copy.exists():
            copy.parent.mkdir(parents=True, exist_ok=True)
            with (
                suppress(FileNotFoundError, InvalidObjects),
                untrusted_files.open_file(source, name) as file,
                atomic_write(copy, mode=0o666) as output,
            ):
                digest = hashlib.sha256()
                while chunk := file.read(1 << 20):
                    digest.update(chunk)
                    output.write(chunk)
                if digest.hexdigest() != copy.name:
                    raise InvalidObjects(name)
