"""Keep the builds and environments that Python's tools have stored from changing the result of the check."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

from tessera.core.documents.toml_documents import parse_toml
from tessera.core.text.text_decoding import decoded_with_replacements
from tessera.repository import untrusted_files
from tessera.repository.languages.check_run import CheckRun

_ORIGIN_BYTES_MAX: Final = 100_000


def isolate(run: CheckRun) -> dict[str, str]:
    """Return variables for the tools that would keep a build or an environment by the project's path."""
    _forget_pip_builds(run)
    variables = {
        "POETRY_VIRTUALENVS_PATH": str(run.scratch / "poetry"),
        "HATCH_DATA_DIR": str(run.scratch / "hatch"),
        "PIPENV_VENV_IN_PROJECT": "1",
    }
    if _keeps_uv_builds(run):
        variables["UV_NO_CACHE"] = "1"
    return variables


def _keeps_uv_builds(run: CheckRun) -> bool:
    """Return True if uv would not rebuild a project for a new `pyproject.toml`, as it does by default."""
    for name in run.containing("cache-keys", "pyproject.toml"):
        keys = _uv_cache_keys(run.git.run("cat-file", "blob", name))
        if "pyproject.toml" not in keys and {"file": "pyproject.toml"} not in keys:
            return True
    return False


def _uv_cache_keys(pyproject: bytes) -> list[Any]:
    try:
        return list(parse_toml(decoded_with_replacements(pyproject))["tool"]["uv"]["cache-keys"])
    except (ValueError, RecursionError, KeyError, TypeError):
        return []


def _forget_pip_builds(run: CheckRun) -> None:
    """Delete the wheels that pip has built from files in the worktree. Its cache knows them only by path."""
    env = run.env
    home = Path(env.get("HOME") or Path.home())
    default = home / "Library/Caches" if sys.platform == "darwin" else home / ".cache"
    cache = run.worktree / (env.get("PIP_CACHE_DIR") or Path(env.get("XDG_CACHE_HOME") or default, "pip"))
    url = f'"{run.worktree.resolve().as_uri()}/'.encode()
    for origin in list(cache.glob("wheels/*/*/*/*/origin.json")):
        name = origin.relative_to(cache)
        if url in (untrusted_files.read(cache, name, _ORIGIN_BYTES_MAX) or b""):
            untrusted_files.remove(cache, name.parent)
