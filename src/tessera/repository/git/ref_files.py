"""Read a git directory's refs as data, without running git there or following symlinks.

This is needed for an agent's git directory, whose config could make git run any command. For trusted
directories, it only saves starting a process, and a function returns None if git has to be asked after all.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files

SYMBOLIC: Final = "ref: "
OBJECT_ID: Final = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
TEXT_BYTES_MAX: Final = 100_000_000
_SEARCHED_BYTES_MAX: Final = 200_000  # git searches a larger `packed-refs` faster
_LISTED_ENTRIES_MAX: Final = 100  # git reads more files faster
_PLAIN_REF: Final = re.compile(r"refs/[\w/+-]*(\.[\w+-][\w/+-]*)*", re.ASCII)  # no revision syntax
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
        value = text(_common(git_dir), ref) if _PLAIN_REF.fullmatch(ref) else None
    return value if value and OBJECT_ID.fullmatch(value) else None


def listed(git_dir: Path, names: Sequence[str]) -> dict[str, str] | None:
    """Map the refs at or below `names` to their object ids, in a repository that no agent can write.

    Return None if git has to be asked, because there are many refs or their files are unusual.
    """
    common = _common(git_dir)
    values = {}
    if not (all(map(_PLAIN_REF.fullmatch, names)) and os.path.isdir(f"{common}/refs/heads")):
        return None
    entries = [name.removesuffix("/") for name in names]
    prefixes = tuple(f"{name}/" for name in entries)
    for name in entries:  # grows with the contents of each directory
        path = f"{common}/{name}"
        if len(entries) > _LISTED_ENTRIES_MAX or name.endswith(".lock") or os.path.islink(path):
            return None
        try:
            entries += (f"{name}/{entry}" for entry in os.listdir(path))
        except NotADirectoryError:
            values[name] = text(common, name) or ""
        except FileNotFoundError:
            continue
        except OSError:
            return None
    # Git packs a ref before it deletes the ref's file, so this order misses none.
    content = untrusted_files.read(common, "packed-refs", _SEARCHED_BYTES_MAX)
    if content is None and os.path.lexists(f"{common}/packed-refs"):
        return None
    for value, _, name in (line.partition(" ") for line in os.fsdecode(content or b"").split("\n")):
        if f"{name}/".startswith(prefixes):
            values.setdefault(name, value)
    refs = {
        name: values.get(value.removeprefix(SYMBOLIC), value)
        for name, value in sorted(values.items())
        if name in names or name.startswith(prefixes)
    }
    is_plain = all(_PLAIN_REF.fullmatch(name) and OBJECT_ID.fullmatch(value) for name, value in refs.items())
    return refs if is_plain else None


def checked_out(git_dir: Path) -> dict[Path, str] | None:
    """Map the git directory of each worktree to its branch's ref. Return None if git has to be asked."""
    common = Path(os.path.normpath(_common(git_dir)))
    heads = {}
    try:
        linked = list((common / "worktrees").iterdir()) if (common / "worktrees").exists() else []
    except OSError:
        return None
    for directory in (common, *linked):
        if ref := head_ref(directory):
            heads[directory] = ref
            if not (loose_commit(common, ref) or listed(common, [ref])):  # it may be a symbolic ref
                return None
        elif not OBJECT_ID.fullmatch(text(directory, "HEAD") or ""):
            return None
    return heads


def _common(git_dir: Path) -> Path:
    """Return the directory with the branches, which linked worktrees share."""
    name = text(git_dir, "commondir")
    return git_dir / name if name else git_dir


def packed(git_dir: Path) -> dict[str, str]:
    """Map the names of the packed refs to their object ids."""
    lines = (line.partition(" ") for line in (text(git_dir, "packed-refs") or "").split("\n"))
    return {ref: value for value, _, ref in lines if OBJECT_ID.fullmatch(value)}


def below(git_dir: Path, prefix: str) -> set[str]:
    """Return the object ids of all refs in a directory such as `refs/remotes`."""
    values = {ref: value for ref, value in packed(git_dir).items() if ref.startswith(f"{prefix}/")}
    values |= {ref: text(git_dir, ref) or "" for ref in untrusted_files.files(git_dir, prefix)}
    return set(filter(OBJECT_ID.fullmatch, values.values()))
