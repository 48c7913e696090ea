"""Python projects that are installed with `pip install -e`. Such an install names the user's checkout, so
tests in a worktree would import that code, and pass whatever the branch has broken.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

_USUAL_ENVIRONMENTS: Final = (".venv", "venv")
# Where a folder cannot simply be added to the path, setuptools writes a module that maps names to places.
_MAPPING: Final = re.compile(r"^MAPPING\b.*", re.MULTILINE)
_TOP_LEVEL: Final = re.compile(r"'\w+': '([^']+)'")


def environment(root: Path, worktree: Path | str, env: Mapping[str, str]) -> dict[str, str]:
    """What makes Python import from a worktree all that it would import from the checkout at `root`."""
    found = (
        str(Path(worktree, folder.relative_to(root)))
        for packages in _site_packages(root, env)
        for folder in _imported_from(packages)
        if folder.is_relative_to(root) and not folder.is_relative_to(packages)
    )
    if not (folders := list(dict.fromkeys(found))):
        return {}
    return {"PYTHONPATH": os.pathsep.join(filter(None, [*folders, env.get("PYTHONPATH")]))}


def _site_packages(root: Path, env: Mapping[str, str]) -> list[Path]:
    """Those of the Python on the PATH, and of environments in the checkout."""
    prefixes = [root / name for name in _USUAL_ENVIRONMENTS]
    if python := shutil.which("python3", path=env.get("PATH")):
        prefixes.append(Path(python).parents[1])
    return [found.resolve() for prefix in prefixes for found in prefix.glob("lib/python*/site-packages")]


def _imported_from(packages: Path) -> Iterator[Path]:
    with suppress(OSError):
        for file in sorted(packages.glob("*.pth")):
            lines = file.read_text(errors="replace").splitlines()
            yield from (Path(line.rstrip()).resolve() for line in lines if line.startswith("/"))
        for file in sorted(packages.glob("__editable__*_finder.py")):
            for mapping in _MAPPING.findall(file.read_text(errors="replace")):
                yield from (Path(place).resolve().parent for place in _TOP_LEVEL.findall(mapping))
