"""Find the dependencies that a project names by a path outside its repository."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tessera.repository.manifests import NOT_PROJECTS
from tessera.team.setup.toolchain import Directory

_MANIFESTS: Final = ("package.json", "pyproject.toml", "setup.py", "Cargo.toml", "go.mod")
_DECLARES: Final = re.compile(
    r"(^|/)(package\.json|pnpm-workspace\.yaml|pyproject\.toml|setup\.(py|cfg)|Cargo\.toml|go\.(mod|work)"
    r"|[^/]*requirements[^/]*(/[^/]+)?\.txt)$"
)
_PATH: Final = re.compile(
    r"""(?:["']|file:/{0,2}?|link:|portal:|\}/|[\s=]|^)(?:\./)?((?:\.\./|/(?!/))[^\s"',;#\[\]()*]+)"""
)
_QUOTED_PATH: Final = re.compile(r"""["'](?:file:|link:|portal:)?(\.\./[^"'\n]* [^"'\n]*)["']""")
_ARCHIVES: Final = (".whl", ".tgz", ".tar.gz")


def _outside_dependencies(root: Directory) -> list[str]:
    """Return the packages outside the repository that it depends on, as entries of `read`."""
    names = [name for name in sorted(root.files) if _DECLARES.search(name)]
    files = [root.path / name for name in names if not NOT_PROJECTS.search(os.path.dirname(name))]
    found: dict[Path, str] = {}
    for file in files:  # the list grows with the manifests of the dependencies
        for path, is_absolute in _named_in(root, file):
            if path not in found and _is_outside(path, root) and _is_package(path):
                whole = _with_workspace(path, root)
                found[path] = str(whole) if is_absolute else os.path.relpath(whole, root.path)
                files += [path / name for name in _MANIFESTS]
    return sorted(set(found.values()))


def _named_in(root: Directory, file: Path) -> Iterator[tuple[Path, bool]]:
    text = re.sub(r"(?m)(^|\s)(#|//).*", "", root.text(str(file)))
    if file.name == "package.json":
        text = str([value for key, value in root.json(str(file)).items() if key != "scripts"])
    # pip's paths start at the directory in which it runs.
    directory = file.parents[1] if file.parent.name == "requirements" else file.parent
    for name in (*_PATH.findall(text), *_QUOTED_PATH.findall(text)):
        yield Path(os.path.normpath(directory / name)), os.path.isabs(name)


def _is_outside(path: Path, root: Directory) -> bool:
    """Return True unless a path is in the repository, or contains it or the home directory."""
    real = path.resolve()
    return not (
        path.is_relative_to(root.path) or root.path.is_relative_to(real) or Path.home().is_relative_to(real)
    )


def _is_package(path: Path) -> bool:
    if path.name.endswith(_ARCHIVES):
        return os.path.isfile(path)
    return any(os.path.isfile(path / name) for name in _MANIFESTS)


def _with_workspace(path: Path, root: Directory) -> Path:
    """Return the workspace from which a package gets its settings or dependencies, or else its own path."""
    for parent in (each for each in path.parents if _is_outside(each, root)):
        is_cargo = (path / "Cargo.toml").exists() and "workspace" in root.toml(f"{parent}/Cargo.toml")
        is_node = (
            "workspaces" in root.json(f"{parent}/package.json") or (parent / "pnpm-workspace.yaml").exists()
        )
        if is_cargo or (is_node and (path / "package.json").exists()):
            return parent
    return path
