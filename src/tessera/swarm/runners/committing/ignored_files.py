"""Find the files that an agent has created, and that are discarded because git ignores them."""

from __future__ import annotations

import os
import re
from pathlib import PurePath
from typing import Final

from tessera.core.text.safe_text import shortened, visible
from tessera.swarm.git.clone import content_of
from tessera.swarm.git.command import joined
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.lifecycle.source_code import lexer_for

_RECORD: Final = "tessera-ignored-at-start"  # in a worktree's git directory
_INSTALLED: Final = re.compile(r"(^|/)(\.[^/]+|node_modules|__pycache__|site-packages|venv|vendor)/")
_BUILT: Final = re.compile(r"(^|/)(_?build|dist|target|out|obj|coverage|htmlcov|_?site|CMakeFiles)/")


def record(worktree: Worktree) -> None:
    """Record which ignored files exist after setup, to tell them apart from the agent's files."""
    (worktree.git_dir / _RECORD).write_bytes(joined(worktree.ignored_files()))


def warning(worktree: Worktree, base: str, commit: str) -> str | None:
    """Return a warning about ignored files that seem to belong to the work in `base..commit`, or None."""
    known = set(os.fsdecode(content_of(worktree.git_dir / _RECORD)).split("\0"))
    new = [name for name in worktree.ignored_files() if name not in known]
    if new and commit == base:
        return f"nothing to land. The worktree has only files that git ignores, such as {visible(new[0])}"
    entries = tuple(name for name in new if not _INSTALLED.search(name))
    if entries and (sources := _sources(worktree, entries, base)):
        return (
            f"new source files are discarded because git ignores them: {shortened(', '.join(sources), 500)}."
            " If the work needs them, correct `.gitignore` and use `tessera retry TASK -m COMMENT`"
        )
    return None


def _sources(worktree: Worktree, entries: tuple[str, ...], base: str) -> list[str]:
    """Return the source files among the ignored files and directories `entries`, without build output.

    Build output is in a conventional directory, has the name of the tracked file that it was made from, or is
    in a language that the project does not use. A file that the change refers to counts regardless.
    """
    git = worktree.git
    tracked = [PurePath(name) for name in git.fields("ls-files", "-z")]
    stems = {path.name.split(".")[0] for path in tracked}
    suffixes = {path.suffix for path in tracked}
    patch = git.run("diff-tree", "-r", "--unified=0", base, "HEAD").decode(errors="replace")
    added = "\n".join(re.findall(r"^\+(?!\+\+ ).*", patch, re.MULTILINE))
    references = set(re.findall(r"(?<![\w-])([\w-]+)(?:[/.]|::| import )(?=([\w-]+))", added))

    def is_source(path: PurePath) -> bool:
        is_built = _BUILT.search(str(path)) or path.name.split(".")[0] in stems or path.suffix not in suffixes
        return (not is_built or (path.parent.name, path.stem) in references) and bool(lexer_for(path.name))

    return [
        name
        for name in git.fields("ls-files", "--others", "--ignored", "--exclude-standard", "-z")
        if not _INSTALLED.search(name) and name.startswith(entries) and is_source(PurePath(name))
    ]
