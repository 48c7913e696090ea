"""Write git trees without a worktree."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Mapping

from tessera.swarm.git.command import Git


def edited(git: Git, commit: str, entries: Mapping[str, str]) -> str:
    """Return the id of a copy of `commit`'s tree with other `entries`.

    Each path maps to "MODE blob ID", or to an empty string to remove it.
    """
    removal = f"0 {git.tree(commit)}"  # git requires an id, and ignores it
    lines = "".join(f"{entry or removal}\t{path}\0" for path, entry in entries.items())
    with tempfile.TemporaryDirectory() as directory:
        env = {"GIT_INDEX_FILE": os.path.join(directory, "index")}
        git.run("read-tree", commit, env=env)
        git.run("update-index", "-z", "--index-info", stdin=os.fsencode(lines), env=env)
        return git.text("write-tree", env=env)
