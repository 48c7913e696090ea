"""The files that an agent may read and change without approval."""

from __future__ import annotations

import os
import unicodedata
from pathlib import Path
from typing import Final

# Git and agent programs run commands that these files name.
PROTECTED: Final = frozenset(
    (
        ".git",
        ".claude",
        ".codex",
        ".gemini",
        ".qwen",
        ".opencode",
        ".mcp.json",
        "opencode.json",
        "opencode.jsonc",
    )
)
_LIBRARIES: Final = ("/usr/include", "/usr/lib", "/usr/share", "/usr/local/include", "/usr/local/lib")
_SECRETS: Final = (".env", ".env.local", ".env.production")


def resolve(directory: Path, path: str) -> Path:
    """Resolve `path` against `directory`, and return an absolute path without symbolic links."""
    return Path(os.path.realpath(directory / os.path.expanduser(path.replace("\0", "\\0"))))


def folded(path: Path) -> Path:
    """Return one spelling for all the paths that macOS takes for the same, whatever their case."""
    return Path(unicodedata.normalize("NFD", str(path)).casefold())


def shown(path: Path, worktree: Path) -> str:
    """Format a resolved path for a permission request.

    A path inside `worktree` is made relative, so that the same request reads the same in every task.
    """
    return str(path.relative_to(worktree) if path.is_relative_to(worktree) else path)


def is_protected(path: Path, worktree: Path) -> bool:
    """Return True if a path in the worktree holds settings of git or of an agent program."""
    parts = path.relative_to(worktree).parts
    # A file named HEAD can make git take a directory for a repository, and obey its `config`.
    is_head = "HEAD" in parts or (folded(path).name == "head" and not path.is_dir())
    if is_head or any(part.casefold() in PROTECTED for part in parts):
        return True
    targets = (resolve(worktree, name) for name in PROTECTED)  # the name may be a link
    return any(folded(path).is_relative_to(folded(target)) for target in targets)


def needs_no_approval(path: Path, worktree: Path, writes: bool) -> bool:
    """Return True if agents may access the resolved `path` by default, without a rule or approval.

    `writes` selects whether to check write access or read access.
    """
    if not path.is_relative_to(worktree):
        return not writes and any(path.is_relative_to(library) for library in _LIBRARIES)
    if writes:
        return path != worktree and not is_protected(path, worktree)
    return folded(path).name not in _SECRETS
