"""Keep a store's files out of `git status`, with a rule in the repository's private `info/exclude`."""

from __future__ import annotations

import os
import re
from pathlib import Path


def ignore_store(checkout: Path, git_dir: Path, store: Path) -> None:
    """Make git ignore a store if it is in the checkout. `git_dir` is the one that all worktrees share."""
    if not store.is_relative_to(checkout) or store.is_relative_to(git_dir):
        return
    rule = _exclude_rule(checkout, store)
    exclude = git_dir / "info" / "exclude"
    exclude.parent.mkdir(exist_ok=True)
    content = exclude.read_bytes() if exclude.exists() else b""
    if rule.rstrip() not in content.splitlines():
        with exclude.open("ab") as file:
            file.write(rule if not content or content.endswith(b"\n") else b"\n" + rule)


def unignore_store(checkout: Path, git_dir: Path, store: Path) -> None:
    """Remove the rule that `ignore_store` has written."""
    exclude = git_dir / "info" / "exclude"
    if store.is_relative_to(checkout) and exclude.exists():
        lines = exclude.read_bytes().splitlines(keepends=True)
        exclude.write_bytes(b"".join(line for line in lines if line != _exclude_rule(checkout, store)))


def _exclude_rule(checkout: Path, store: Path) -> bytes:
    literal = re.sub(r"[\\*?\[]", r"\\\g<0>", str(store.relative_to(checkout))).replace("\n", "?")
    return os.fsencode(f"/{literal}*\n")
