"""Make Python import a project's code from a worktree instead of from its `pip install -e` location.

An editable install points at the user's checkout. Tests in a worktree would import the checkout's code, so
they would pass even if the branch were broken. To prevent that, the worktree's source directories are put
first on `PYTHONPATH`.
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
# If a directory cannot simply be added to the path, setuptools writes a module that maps names to paths.
_MAPPING: Final = re.compile(r"^MAPPING\b.*", re.MULTILINE)
_TOP_LEVEL: Final = re.compile(r"'\w+': '([^']+)'")


def editable_install_overrides(root: Path, worktree: Path | str, env: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables that make Python import the project from `worktree`.

    This overrides a `pip install -e` of the checkout `root` by setting `PYTHONPATH`. Such an install is
    looked for in `root`'s `.venv` and `venv`, and in the `python3` on `env["PATH"]`. Return `{}` if there is
    none.
    """
    prefixes = [root / name for name in _USUAL_ENVIRONMENTS]
    if python := shutil.which("python3", path=env.get("PATH")):
        prefixes.append(Path(python).parents[1])
    found = (str(Path(worktree, source)) for prefix in prefixes for source in editable_sources(root, prefix))
    directories = list(dict.fromkeys(found))
    if not directories:
        return {}
    return {"PYTHONPATH": os.pathsep.join(filter(None, [*directories, env.get("PYTHONPATH")]))}


def editable_sources(root: Path, prefix: Path) -> list[Path]:
    """Return the directories in `root` that have editable installs in the Python environment `prefix`.

    The paths are relative to `root`.
    """
    return [
        directory.relative_to(root)
        for packages in map(Path.resolve, prefix.glob("lib/python*/site-packages"))
        for directory in _import_paths(packages)
        if directory.is_relative_to(root) and not directory.is_relative_to(packages)
    ]


def _import_paths(packages: Path) -> Iterator[Path]:
    """Yield the directories that the editable installs in a `site-packages` directory point at."""
    with suppress(OSError):
        for file in filter(Path.is_file, sorted(packages.glob("*.pth"))):
            lines = file.read_text(errors="replace").splitlines()
            yield from (Path(line.rstrip()).resolve() for line in lines if line.startswith("/"))
        for file in filter(Path.is_file, sorted(packages.glob("__editable__*_finder.py"))):
            for mapping in _MAPPING.findall(file.read_text(errors="replace")):
                yield from (Path(path).resolve().parent for path in _TOP_LEVEL.findall(mapping))
