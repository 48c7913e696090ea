"""Find the files that a task's text names, and that its agent will not get."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tessera.landing.uncommitted.snapshots import printable
from tessera.repository.config import Workspace
from tessera.repository.git.checkout import Checkout
from tessera.repository.processes import included_files

_QUOTED: Final = re.compile(r"""[`"]([^`"\n\0]{1,255})[`"]""")
# A word counts only if it looks like a path, because "build" or "data" is usually just a word.
_WORD: Final = re.compile(r"""[^\s`"'()\[\]<>,;:#@\0]+""")


def ignored_files_in(checkout: Checkout, directory: Path, text: str, settings: Workspace) -> list[str]:
    """Return the paths in `text` that git ignores, except those that `settings` copy or install.

    A path may be relative to the lead's `directory` or to its checkout.
    """
    paths = _paths_in(text, directory, checkout.root)
    existing = sorted(
        str(path.relative_to(checkout.root))
        for path in paths
        if checkout.root in path.parents and os.path.lexists(path) and path.parent.resolve() == path.parent
    )
    # One at a time, because git refuses a list that has a path inside a submodule.
    ignored = [name for name in existing if checkout.git.succeeds("check-ignore", "--quiet", f"./{name}")]
    copied = included_files.select(checkout, settings) if ignored else {}
    return [
        printable(name)
        for name in ignored
        if not included_files.is_installed(name, settings)
        and not any(f"{each}/".startswith(f"{name}/") for each in copied)
    ]


def _named_among(files: Iterable[str], text: str, directory: Path, root: Path) -> list[str]:
    """Return the `files` of the checkout `root` that `text` names, by their paths or by the ends of those."""
    paths = _paths_in(text, directory, root)
    endings = tuple(f"/{name}" for name in _names_in(text))
    return [name for name in files if root / name in paths or f"/{name}".endswith(endings)]


def _names_in(text: str) -> set[str]:
    words = (word.rstrip(".!?*").lstrip("*") for word in _WORD.findall(text))
    return {*_QUOTED.findall(text), *(word for word in words if "/" in word or "." in word)}


def _paths_in(text: str, *starts: Path) -> set[Path]:
    return {Path(os.path.normpath(start / name)) for name in _names_in(text) for start in starts}
