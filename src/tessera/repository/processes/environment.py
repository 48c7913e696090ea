"""Build the environment variables for a worktree's commands.

Variables that point into the user's checkout are removed or redirected, so that commands use the worktree's
files.

An editable install (`pip install -e`) also points at the checkout. Tests in a worktree would import the
checkout's code, so they would pass even if the branch were broken. To prevent that, the worktree's source
directories are put first on `PYTHONPATH`.

Variables also name the *caches*: directories, such as a build cache, that all worktrees of a repository
share. A cache persists after the worktrees are removed.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files

# These would direct git commands in a worktree to another repository.
_GIT_LOCATIONS: Final = re.compile(
    r"GIT_(DIR|COMMON_DIR|(IMPLICIT_)?WORK_TREE|INDEX_FILE|OBJECT_DIRECTORY|ALTERNATE_OBJECT_DIRECTORIES"
    r"|CONFIG|GRAFT_FILE|SHALLOW_FILE|NAMESPACE|PREFIX|QUARANTINE_PATH)"
)
# Variables with one or more paths from which tools load code, or to which they install it.
_CODE_PATHS: Final = (
    *("PATH", "PYTHONPATH", "NODE_PATH", "GOPATH", "GOBIN", "GOWORK", "GEM_HOME", "GEM_PATH"),
    *("BUNDLE_GEMFILE", "CARGO_TARGET_DIR", "UV_PROJECT", "UV_PROJECT_ENVIRONMENT", "UV_PYTHON"),
)
_REFERENCE: Final = re.compile(r"\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(?::-([^}]*))?\})", re.ASCII)
_USUAL_ENVIRONMENTS: Final = (".venv", "venv")
# If a directory cannot simply be added to the path, setuptools writes a module that maps names to paths.
_MAPPING: Final = re.compile(r"^MAPPING\b.*", re.MULTILINE)
_TOP_LEVEL: Final = re.compile(r"'\w+': '([^']+)'")


def inherited(root: Path, worktree: Path, *, has_setup: bool) -> dict[str, str]:
    """Return this process's environment, adjusted for a worktree of the checkout at `root`.

    Pass `has_setup=True` if a setup command (such as `uv sync`) installs dependencies in each worktree. The
    user's virtual environment is then deactivated, and variables such as `PATH` are redirected to the
    worktree. Otherwise the worktree uses the tools that are installed in `root`.
    """
    env = {name: value for name, value in os.environ.items() if not _GIT_LOCATIONS.fullmatch(name)}
    if has_setup:
        _deactivate_python(env, root)
        if not Path.home().is_relative_to(root):  # a repository of dotfiles contains all the user's tools
            env |= {name: _redirected(env[name], root, worktree) for name in _CODE_PATHS if name in env}
    ceilings = filter(None, [str(worktree.parent), env.get("GIT_CEILING_DIRECTORIES")])
    env |= {"PWD": str(worktree), "GIT_CEILING_DIRECTORIES": os.pathsep.join(ceilings)}
    return env | _editable_install_overrides(root, worktree, env)


def expand(value: str, env: Mapping[str, str]) -> str:
    """Replace `$NAME`, `${NAME}` and `${NAME:-default}` as a shell does. `$$` is a literal dollar sign."""
    return _REFERENCE.sub(
        lambda match: "$" if match[0] == "$$" else env.get(match[1] or match[2]) or match[3] or "", value
    )


def extended(environ: Mapping[str, str], variables: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` plus the expanded `variables`, each of which may refer to earlier ones."""
    env = dict(environ)
    for name, value in variables.items():
        env[name] = expand(value, env)
    return env


def _deactivate_python(env: dict[str, str], root: Path) -> None:
    """Remove the user's active virtualenv from `env`, so that agents do not install packages into it.

    A conda environment is removed too if it belongs to this project: it is inside the checkout `root`, or has
    the project installed.
    """
    for variable in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        if not env.get(variable):
            continue
        prefix = Path(env[variable]).resolve()
        is_inside = prefix.is_relative_to(root)
        has_project = bool(_editable_sources(root, prefix))
        if has_project and not is_inside and "PATH" in env:
            entries = env["PATH"].split(os.pathsep)
            env["PATH"] = os.pathsep.join(path for path in entries if Path(path).resolve() != prefix / "bin")
        if variable == "VIRTUAL_ENV" or is_inside or has_project:
            del env[variable]


def _redirected(paths: str, root: Path, worktree: Path) -> str:
    """Rewrite a `PATH`-style list so that its entries under `root` point into `worktree` instead."""

    def redirect(entry: str) -> str:
        if os.path.isabs(entry):
            for path in (Path(os.path.normpath(entry)), Path(os.path.realpath(entry))):
                if path.is_relative_to(root):
                    return str(worktree / path.relative_to(root))
        return entry

    return os.pathsep.join(map(redirect, paths.split(os.pathsep)))


def _editable_install_overrides(root: Path, worktree: Path | str, env: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables that make Python import the project from `worktree`.

    This overrides a `pip install -e` of the checkout `root` by setting `PYTHONPATH`. Such an install is
    looked for in `root`'s `.venv` and `venv`, and in the `python3` on `env["PATH"]`. Return `{}` if there is
    none.
    """
    prefixes = [root / name for name in _USUAL_ENVIRONMENTS]
    if python := shutil.which("python3", path=env.get("PATH")):
        prefixes.append(Path(python).parents[1])
    found = (str(Path(worktree, source)) for prefix in prefixes for source in _editable_sources(root, prefix))
    directories = list(dict.fromkeys(found))
    if not directories:
        return {}
    return {"PYTHONPATH": os.pathsep.join(filter(None, [*directories, env.get("PYTHONPATH")]))}


def _editable_sources(root: Path, prefix: Path) -> list[Path]:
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


def cache_variables(state: Path, names: Iterable[str]) -> dict[str, str]:
    """Return a `TESSERA_CACHE_NAME` environment variable for each cache, set to the cache's path."""
    return {
        f"TESSERA_CACHE_{name.upper().replace('-', '_')}": str(_cache_path(state, name)) for name in names
    }


def cache_directories(state: Path, names: Iterable[str]) -> list[Path]:
    """Return the paths of the shared build caches in `names`, under the state directory `state`."""
    return [_cache_path(state, name) for name in names]


def link_caches(state: Path, caches: Mapping[str, str], worktree: Path) -> list[str]:
    """Create the shared cache directories, and link them into `worktree`. Return the links' paths.

    `caches` maps each cache's name to a path in the worktree. A file that already exists at that path is not
    replaced.
    """
    linked = []
    for name, relative in caches.items():
        cache = _cache_path(state, name)
        cache.mkdir(parents=True, exist_ok=True)
        if relative and untrusted_files.make_parents(worktree, relative):
            with untrusted_files.parent_of(worktree, relative) as (directory, link):
                with suppress(FileExistsError):
                    os.symlink(cache, link, dir_fd=directory)
                with suppress(OSError):  # it is not a link
                    if os.readlink(link, dir_fd=directory) == str(cache):
                        linked.append(str(Path(relative)))
    return linked


def _cache_path(state: Path, name: str) -> Path:
    return state / "caches" / name
