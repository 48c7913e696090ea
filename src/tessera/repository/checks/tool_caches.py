"""Keep the caches of build tools from changing the result of the *check*, the project's test command.

A cache that is keyed by content, such as downloads and compiled objects, is safe. The others guess what a
result depends on, and are turned off here. That is done with variables, so it also reaches a tool that a
Makefile or a script starts.

Why: docs/decisions/coding-agents.md#only-caches-by-content-reach-the-check
"""

from __future__ import annotations

import hashlib
import os
import posixpath
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tessera.core.documents.toml_documents import parse_toml
from tessera.core.text.text_decoding import decoded_with_replacements
from tessera.repository import untrusted_files
from tessera.repository.git import trees
from tessera.repository.git.command import Git

EXPIRE_GO_TESTS: Final = ("go", "clean", "-testcache")
_TASK_RUNNERS: Final = {"NX_SKIP_NX_CACHE": "true", "TURBO_FORCE": "true"}
_PNPM_FILES: Final = frozenset({"pnpm-lock.yaml", "pnpm-workspace.yaml"})
# pnpm 11 changed the prefix. npm warns about both, so they are set only where pnpm is used.
_PNPM_SIDE_EFFECTS: Final = ("npm_config_side_effects_cache", "pnpm_config_side_effects_cache")
_TARBALL_CACHES: Final = ("npm_config_cache", "YARN_CACHE_FOLDER")
_ORIGIN_BYTES_MAX: Final = 100_000
_C_SOURCE: Final = re.compile(r"\.(c|cc|cpp|cxx|h|hh|hpp|hxx|inc)$")


class ToolCaches:
    """The caches that could hide a fault in one commit."""

    def __init__(self, git: Git, commit: str) -> None:
        self._git = git
        self._commit = commit
        self._files = trees.files(git, commit)
        self._names = {posixpath.basename(path) for path in self._files}

    @property
    def has_go(self) -> bool:
        """True if the check should be preceded by `EXPIRE_GO_TESTS`."""
        return "go.mod" in self._names

    def variables(self, env: Mapping[str, str], commands: str, scratch: Path, run_id: str) -> dict[str, str]:
        """Return the variables to add to the environment `env` of one run.

        Args:
            env: The environment that the commands would get otherwise.
            commands: The text of the installation and setup commands.
            scratch: An empty directory that the commands can write to.
            run_id: A word that no other run has.
        """
        variables = dict(_TASK_RUNNERS)
        variables |= _environments_in(scratch)
        variables["GRADLE_OPTS"] = _appended(env, "GRADLE_OPTS", " ", "-Dorg.gradle.caching=false")
        if self.has_go:
            variables |= self._for_go(env, run_id)
        if "pnpm" in commands or self._names & _PNPM_FILES:  # it caches what install scripts generate
            variables |= dict.fromkeys(_PNPM_SIDE_EFFECTS, "false")
        if self._has_local_tarballs():
            variables |= {name: str(scratch / name.lower()) for name in _TARBALL_CACHES}
        if self._keeps_uv_builds():
            variables["UV_NO_CACHE"] = "1"
        return variables

    def _for_go(self, env: Mapping[str, str], run_id: str) -> dict[str, str]:
        """Return variables that become part of the keys in Go's cache.

        `GODEBUG` is in the key of every test result. It keeps out the results that an agent stores after
        `EXPIRE_GO_TESTS`. `-count=1` in `GOFLAGS` would replace the flags of `go env -w`, and break
        Makefiles that pass `$(GOFLAGS)` to `go build`.
        """
        variables = {"GODEBUG": _appended(env, "GODEBUG", ",", f"tesserarun={run_id}")}
        sources = sorted(f"{entry} {path}" for path, entry in self._files.items() if _C_SOURCE.search(path))
        if sources:  # the key of a cgo package omits the files that it includes from other directories
            digest = hashlib.sha256(os.fsencode("\0".join(sources))).hexdigest()[:16]
            variables["CGO_CPPFLAGS"] = _appended(env, "CGO_CPPFLAGS", " ", f"-DTESSERA_SOURCES_{digest}")
        return variables

    def _has_local_tarballs(self) -> bool:
        """Return True if a dependency is a local archive. The cache supplies it by the lock file's entry."""
        return bool(self._containing(r'"(file:)?[^":* ]*\.(tgz|tar|tar\.gz)"', "package.json"))

    def _keeps_uv_builds(self) -> bool:
        """Return True if uv would not rebuild a project for a new `pyproject.toml`, as it does by default."""
        for name in self._containing("cache-keys", "pyproject.toml"):
            keys = _uv_cache_keys(self._git.run("cat-file", "blob", name))
            if "pyproject.toml" not in keys and {"file": "pyproject.toml"} not in keys:
                return True
        return False

    def _containing(self, pattern: str, manifest: str) -> list[str]:
        """Return the files called `manifest` that match a regular expression, each as `COMMIT:PATH`."""
        if manifest not in self._names:
            return []
        search = ("grep", "-z", "--name-only", "--extended-regexp", pattern)
        return self._git.fields(*search, self._commit, "--", f"*{manifest}", exit_codes=(0, 1))


def forget_pip_builds(env: Mapping[str, str], worktree: Path) -> None:
    """Delete the wheels that pip has built from files in `worktree`. Its cache knows them only by path.

    `env` is the environment of the worktree's commands.
    """
    home = Path(env.get("HOME") or Path.home())
    default = home / "Library/Caches" if sys.platform == "darwin" else home / ".cache"
    cache = worktree / (env.get("PIP_CACHE_DIR") or Path(env.get("XDG_CACHE_HOME") or default, "pip"))
    url = f'"{worktree.resolve().as_uri()}/'.encode()
    for origin in list(cache.glob("wheels/*/*/*/*/origin.json")):
        name = origin.relative_to(cache)
        if url in (untrusted_files.read(cache, name, _ORIGIN_BYTES_MAX) or b""):
            untrusted_files.remove(cache, name.parent)


def _environments_in(scratch: Path) -> dict[str, str]:
    """Return variables for the tools that would keep a virtual environment by the project's path."""
    return {
        "POETRY_VIRTUALENVS_PATH": str(scratch / "poetry"),
        "HATCH_DATA_DIR": str(scratch / "hatch"),
        "PIPENV_VENV_IN_PROJECT": "1",
    }


def _uv_cache_keys(pyproject: bytes) -> list[Any]:
    try:
        return list(parse_toml(decoded_with_replacements(pyproject))["tool"]["uv"]["cache-keys"])
    except (ValueError, RecursionError, KeyError, TypeError):
        return []


def _appended(env: Mapping[str, str], name: str, separator: str, value: str) -> str:
    return separator.join(filter(None, (env.get(name), value)))
