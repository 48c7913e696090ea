"""The sample repository and its chores. This module does not use Tessera.

Each chore stands in for a coding agent's job and is a few lines of Python, so the example runs anywhere. To
use a real agent, make `make_diff` start one in the worktree (`claude -p`, `codex exec`) and return its diff.
"""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

CHORES: Final[dict[str, Callable[[str], str]]] = {
    "trailing-space": lambda text: re.sub(r"[ \t]+$", "", text, flags=re.MULTILINE),
    "final-newline": lambda text: text if text.endswith("\n") else f"{text}\n",
    "old-name": lambda text: text.replace("colour_of", "color_of"),
}
FILES: Final = {
    "paint.py": "def colour_of(thing):  \n    return thing.paint\n",
    "shop.py": "from paint import colour_of\n\nprint(colour_of)",
    "README": "A shop for paint.\n",
}


def git(repository: Path, *arguments: str, stdin: str | None = None) -> str:
    """Run git and return its stdout. Raise RuntimeError with its stderr if it fails."""
    identity = ["-c", "user.name=Swarm", "-c", "user.email=swarm@example.invalid"]
    process = subprocess.run(
        ["git", *identity, *arguments],
        cwd=repository,
        input=stdin,
        capture_output=True,
        text=True,
        check=False,
    )
    if process.returncode:
        raise RuntimeError(process.stderr.strip())
    return process.stdout


def new_repository(path: Path) -> Path:
    """Create a repository with files that need cleaning up."""
    path.mkdir()
    git(path, "init", "--quiet", "--initial-branch=main")
    for name, text in FILES.items():
        (path / name).write_text(text)
    git(path, "add", ".")
    git(path, "commit", "--quiet", "--message", "Initial commit")
    return path


def survey(repository: Path, chore: str) -> list[str]:
    """Return the files that a chore would change, without modifying them."""
    names = git(repository, "ls-files").splitlines()
    texts = {name: (repository / name).read_text() for name in names}
    return [name for name, text in texts.items() if CHORES[chore](text) != text]


def make_diff(repository: Path, chore: str, names: list[str]) -> str:
    """Apply a chore in a temporary worktree and return the diff. The main checkout is not modified."""
    with tempfile.TemporaryDirectory() as directory:
        tree = Path(directory) / "tree"
        git(repository, "worktree", "add", "--quiet", "--detach", str(tree))
        try:
            for name in names:
                (tree / name).write_text(CHORES[chore]((tree / name).read_text()))
            return git(tree, "diff")
        finally:
            git(repository, "worktree", "remove", "--force", str(tree))


def commit_diff(repository: Path, chore: str, diff: str) -> str:
    """Commit a diff to main with a three-way merge and return the commit hash."""
    git(repository, "apply", "--3way", "--index", "-", stdin=diff)
    git(repository, "commit", "--quiet", "--message", f"Chore: {chore}")
    return git(repository, "rev-parse", "--short", "HEAD").strip()
