"""Keep a worktree's git-crypt files encrypted, unless the user has given the sandbox their key.

In a *locked* worktree these files look as they do in a clone without the key. The agent's git refuses to add
one that is not encrypted. Tessera's own git has the key and encrypts it, so no plain text is committed.
"""

from __future__ import annotations

import stat
from collections.abc import Collection
from pathlib import Path
from typing import Final

from tessera.core.system.disk_writes import write_atomically
from tessera.repository import untrusted_files
from tessera.repository.git import settings
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.clone import git_crypt_keys
from tessera.repository.git.command import joined
from tessera.repository.git.worktree import Worktree

_CONVERTING: Final = (
    "tessera-git-crypt-converting"  # exists in the git directory until all files match the lock
)


def hidden_keys(checkout: Checkout, named: Collection[Path]) -> Path | None:
    """Return the directory with the user's git-crypt keys, unless there is none or it is among `named`."""
    keys = git_crypt_keys(checkout)
    if keys is None or not any(keys.glob("keys/*")):  # `git-crypt lock` leaves the directory
        return None
    is_named = any(path.resolve().is_relative_to(keys.resolve()) for path in named)
    return None if is_named else keys


def set_locked(worktree: Worktree, is_locked: bool) -> None:
    """Encrypt or decrypt a worktree's git-crypt files, except those that an agent has changed."""
    marker = worktree.git_dir / settings.GIT_CRYPT_LOCKED
    converting = worktree.git_dir / _CONVERTING
    if marker.exists() == is_locked and not converting.exists():
        return
    converting.touch()
    if is_locked:
        write_atomically(marker, b"", sync=False)
    else:
        marker.unlink(missing_ok=True)
    worktree.agent.configure(is_sandboxed=worktree.agent.is_sandboxed)

    git = worktree.git
    converted = []
    for name, blob in _encrypted_files(worktree).items():
        status = untrusted_files.status(worktree.path, name)
        if status and stat.S_ISREG(status.st_mode) and _stored_as(worktree, name) == blob:
            content = git.run("cat-file", "--filters", f"--path={name}", blob)
            untrusted_files.write(worktree.path, name, content, mode=stat.S_IMODE(status.st_mode))
            converted.append(name)
    git.run("update-index", "-z", "--stdin", stdin=joined(converted))  # their sizes have changed
    converting.unlink()


def _encrypted_files(worktree: Worktree) -> dict[str, str]:
    """Return the blob of each file in the index to which git-crypt applies, except those with conflicts."""
    blobs = {}
    for entry in worktree.git.fields("ls-files", "--stage", "-z"):
        facts, _, name = entry.partition("\t")
        _, blob, stage = facts.split()
        if stage == "0":
            blobs[name] = blob
    fields = worktree.git.fields("check-attr", "--cached", "-z", "--stdin", "filter", stdin=joined(blobs))
    filters = zip(fields[::3], fields[2::3], strict=True)
    return {name: blobs[name] for name, driver in filters if driver.startswith(settings.GIT_CRYPT)}


def _stored_as(worktree: Worktree, name: str) -> str:
    """Return the blob that git would store for a file, which is the same whether or not it is encrypted."""
    with untrusted_files.open_file(worktree.path, name) as file:
        return worktree.git.text("hash-object", f"--path={name}", "--stdin", stdin=file.read())
