"""Read a git directory's refs as data, without running git there or following symlinks."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from tessera.core import untrusted_files

SYMBOLIC: Final = "ref: "
OBJECT_ID: Final = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
TEXT_BYTES_MAX: Final = 100_000_000
_SEARCHED_BYTES_MAX: Final = 1_000_000  # git searches a larger `packed-refs` faster
_BRANCH: Final = re.compile(r"refs/heads/[\w/+-]+(\.[\w+-][\w/+-]*)*", re.ASCII)  # no revision syntax
_ON_BRANCH: Final = re.compile(SYMBOLIC + r"(refs/[^\x00-\x20~^:]+)")


def text(git_dir: Path, name: str) -> str | None:
    """Read the file `name` in `git_dir`, without its final newline.

    Return None unless it is a readable regular file.
    """
    content = untrusted_files.read(git_dir, name, TEXT_BYTES_MAX)
    return None if content is None else os.fsdecode(content).removesuffix("\n")


def head_ref(git_dir: Path) -> str | None:
    """Return the full name of the checked-out branch, or None if HEAD is detached or unreadable."""
    match = _ON_BRANCH.fullmatch(text(git_dir, "HEAD") or "")
    return match[1] if match else None


def resolve(git_dir: Path, ref: str) -> str | None:
    """Return the object id in a ref, or None if the ref is missing, symbolic or invalid."""
    value = text(git_dir, ref)
    if value is None:
        value = packed(git_dir).get(ref, "")
    return value if OBJECT_ID.fullmatch(value) else None


def head_commit(git_dir: Path) -> str | None:
    """Return the commit id that HEAD resolves to, or None."""
    return resolve(git_dir, head_ref(git_dir) or "HEAD")


def loose_commit(git_dir: Path, revision: str) -> str | None:
    """Resolve `HEAD` or `refs/heads/NAME` to a commit id by reading the ref's own file.

    Return None if that file is missing or invalid. `packed-refs` is not consulted.
    """
    value = text(git_dir, "HEAD") if revision == "HEAD" else SYMBOLIC + revision
    if value and value.startswith(SYMBOLIC):
        ref = value.removeprefix(SYMBOLIC)
        value = text(_common(git_dir), ref) if _BRANCH.fullmatch(ref) else None
    return value if value and OBJECT_ID.fullmatch(value) else None


def is_absent(git_dir: Path, name: str) -> bool:
    """Return True if the branch `name` certainly does not exist, and False if it exists or might.

    If `name` ends in a slash, check that no branch has that prefix.
    """
    if not _BRANCH.fullmatch(name):
        return False
    common = _common(git_dir)
    path = os.path.join(common, name)
    try:
        if os.listdir(path) and name.endswith("/"):
            return False
    except FileNotFoundError:
        if os.path.islink(path) or not os.path.isdir(os.path.join(common, "refs", "heads")):
            return False
    except OSError:  # the branch has a file, or the refs are not stored in files
        return False
    # Git packs a ref before it deletes the ref's file, so this order misses none.
    content = untrusted_files.read(common, "packed-refs", _SEARCHED_BYTES_MAX)
    if content is None:
        return not os.path.lexists(common / "packed-refs")
    return os.fsencode(f" {name}" if name.endswith("/") else f" {name}\n") not in content


def _common(git_dir: Path) -> Path:
    """Return the directory with the branches, which linked worktrees share."""
    return git_dir / (text(git_dir, "commondir") or "")


def packed(git_dir: Path) -> dict[str, str]:
    """Map the names of the packed refs to their object ids."""
    lines = (line.partition(" ") for line in (text(git_dir, "packed-refs") or "").split("\n"))
    return {ref: value for value, _, ref in lines if OBJECT_ID.fullmatch(value)}


def below(git_dir: Path, prefix: str) -> set[str]:
    """Return the object ids of all refs in a directory such as `refs/remotes`."""
    values = {ref: value for ref, value in packed(git_dir).items() if ref.startswith(f"{prefix}/")}
    values |= {ref: text(git_dir, ref) or "" for ref in untrusted_files.files(git_dir, prefix)}
    return set(filter(OBJECT_ID.fullmatch, values.values()))
