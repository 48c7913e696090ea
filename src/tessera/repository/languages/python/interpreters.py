"""Find the version of Python with which the user works on a project."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.agent_programs.record import table
from tessera.repository.languages.toolchain import Directory

DEFAULT_INTERPRETER: Final = "python3"
VERSION_SECONDS_MAX: Final = 10
MINOR_VERSIONS_TRIED: Final = 10  # above a project's minimum
_INSTALLATIONS: Final = (".pyenv/versions/{}.*/bin", ".local/share/uv/python/cpython-{}.*/bin")


def choose(directory: Directory) -> str:
    """Return the name or path of the Python version that the user works with, or else `python3`."""
    settings = _users_pyvenv_cfg(directory)
    used = re.search(r"(?m)^version(?:_info)? *= *(3\.\d+)", settings)
    pinned = re.search(r"(?m)^(3\.\d+)", directory.text(".python-version"))
    pyproject = directory.toml("pyproject.toml")
    required = table(pyproject, "project").get("requires-python")
    required = required or table(pyproject, "tool", "poetry", "dependencies").get("python")
    lowest = re.search(r"(?:[>~=]=|\^) *3\.(\d+)", str(required))
    versions = [match[1] for match in (used, pinned) if match]
    if lowest and not versions and not _is_at_least(int(lowest[1]), directory):
        versions = [f"3.{int(lowest[1]) + step}" for step in range(MINOR_VERSIONS_TRIED)]
    homes = re.findall(r"(?m)^home *= *(.*\S)", settings)
    matching = (
        program
        for version in versions
        for program in _interpreter_candidates(version, homes)
        if _version(_located(program), directory.path) == version
    )
    return next(matching, DEFAULT_INTERPRETER)


def _users_pyvenv_cfg(directory: Directory) -> str:
    """Return the `pyvenv.cfg` of the user's environment for a project, or "" if there is none."""
    active = os.environ.get("VIRTUAL_ENV", "")
    is_inside = Path(active).parent == directory.path
    names = [active if is_inside else "", ".venv", "venv", "env", active]
    files = (os.path.relpath(directory.path / name / "pyvenv.cfg", directory.path) for name in names if name)
    # Someone else may have written a committed one, and the program that it names is run.
    return next(filter(None, (directory.text(file) for file in files if file not in directory.committed)), "")


def _is_at_least(minor: int, directory: Directory) -> bool:
    return int(_version(_located(DEFAULT_INTERPRETER), directory.path).partition(".")[2] or 0) >= minor


def _interpreter_candidates(version: str, homes: list[str]) -> Iterator[str]:
    """Yield names first, because a path works only on this machine."""
    yield from (DEFAULT_INTERPRETER, f"python{version}")
    installed = (path for pattern in _INSTALLATIONS for path in Path.home().glob(pattern.format(version)))
    for home in (*homes, *sorted(map(str, installed))):
        yield from (os.path.realpath(Path(home, name)) for name in (f"python{version}", DEFAULT_INTERPRETER))


def _located(program: str) -> str | None:
    """Find a program outside virtual environments, which a worktree does not use."""
    entries = [
        entry for entry in os.get_exec_path() if not Path(entry).parent.joinpath("pyvenv.cfg").exists()
    ]
    return shutil.which(program, path=os.pathsep.join(entries))


def _version(program: str | None, cwd: Path) -> str:
    """Return a Python's version, such as "3.12", or "" if it does not run. A shim depends on `cwd`."""
    if program:
        with suppress(OSError, subprocess.SubprocessError):
            output = subprocess.check_output(  # noqa: S603 - an installed Python
                [program, "--version"],
                cwd=cwd,
                stderr=subprocess.DEVNULL,
                text=True,
                timeout=VERSION_SECONDS_MAX,
            )
            return "".join(re.findall(r"^Python (3\.\d+)", output))
    return ""
