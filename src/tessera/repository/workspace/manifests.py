"""Recognize the files that describe a project's build and its dependencies."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from tessera.repository.git.command import Git

_NAMES: Final = re.compile(
    r"""(^|/)(
        package\.json | (package-lock|npm-shrinkwrap|composer|deno|vcpkg|packages\.lock)\.json
        | pnpm-(lock|workspace)\.yaml | bun\.lockb | deno\.jsonc
        | (pyproject|Cargo|pixi|Project|gleam|libs\.versions|pylock[^/]*)\.toml
        | setup\.(py|cfg) | Pipfile | environment\.ya?ml
        | ([^/]*requirements|constraints)[^/]*\.(txt|in) | requirements/[^/]+\.(txt|in)
        | go\.(mod|sum|work) | Gemfile | Podfile | Package\.(swift|resolved) | mix\.exs | pubspec\.yaml
        | pom\.xml | build\.(gradle|gradle\.kts|sbt|zig\.zon) | deps\.edn | conanfile\.(txt|py)
        | Directory\.Packages\.props | [^/]+\.(lock|lockfile|gemspec|cabal|[cf]sproj) | \.gitmodules
    )$""",
    re.VERBOSE,
)
# Matches a path through a directory of fixtures, examples, templates or other people's code.
NOT_PROJECTS: Final = re.compile(
    r"(^|/)(\.[^/]*|_*(docs?|tests?|specs?|e2e|bench(es|marks?)?|demos?|playgrounds?|test.?data|mocks)_*"
    r"|([^/]*[-_])?(examples?|samples?|fixtures?|templates?)_*|(example|fixture|template)-[^/]*|[^/]*\{\{[^/]*"
    r"|_?vendor(ed)?|(third|3rd).?party|extern(al)?|deps|node_modules|bower_components|site-packages)(/|$)"
)
_SECTION: Final = re.compile(
    r"depend|^requires?\b|^(imports|overrides|patch|resolutions|sources|workspaces)$", re.I
)
_LOCK: Final = re.compile(r"lock[^/]*$|shrinkwrap")


def is_manifest(path: str) -> bool:
    """Return True for a package manager's manifest or lock file."""
    return bool(_NAMES.search(path))


def with_changed_dependencies(git: Git, before: str, after: str) -> list[str]:
    """Return the manifests and lock files whose dependencies differ between two commits."""
    return [
        name
        for name in git.changed_files(before, after)
        if is_manifest(name) and _dependencies(git, before, name) != _dependencies(git, after, name)
    ]


def _dependencies(git: Git, commit: str, name: str) -> object:
    """Return the sections of a manifest that list dependencies, or else the file's whole content."""
    content = git.run("cat-file", "blob", f"{commit}:{name}", exit_codes=(0, 128))
    if name.endswith((".json", ".toml")) and not _LOCK.search(name):
        with suppress(ValueError, RecursionError):
            parse = tomllib.loads if name.endswith(".toml") else json.loads
            return dict(_sections(parse(content.decode()) if content else {}))
    return content


def _sections(table: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in table.items() if isinstance(table, dict) else ():
        if _SECTION.search(key) or key == "deps":
            yield f"{path}.{key}", value
        elif key != "scripts":
            yield from _sections(value, f"{path}.{key}")
