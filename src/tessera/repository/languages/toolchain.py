"""Types for toolchain detection: the `Directory` to inspect and the `Toolchain` found there.

A project's *check* is the command that runs its tests, which every change must pass.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec import Struct

from tessera.agent_programs.record import table
from tessera.core.documents.toml_documents import parse_toml
from tessera.core.text.text_decoding import decoded_with_replacements

MAKEFILES: Final = ("GNUmakefile", "makefile", "Makefile")
# Matches a path through a directory of fixtures, examples, templates or other people's code.
NOT_PROJECTS: Final = re.compile(
    r"(^|/)(\.[^/]*|_*(docs?|tests?|specs?|e2e|bench(es|marks?)?|demos?|playgrounds?|test.?data|mocks)_*"
    r"|([^/]*[-_])?(examples?|samples?|fixtures?|templates?)_*|(example|fixture|template)-[^/]*|[^/]*\{\{[^/]*"
    r"|_?vendor(ed)?|(third|3rd).?party|extern(al)?|deps|node_modules|bower_components|site-packages)(/|$)"
)


class Toolchain(Struct, frozen=True):
    """A package manager or build tool that a project uses."""

    name: str
    program: str  # must be installed
    manifest: str  # the file that identifies the tool
    setup: tuple[str, ...] = ()  # commands that install the dependencies and the project
    check: tuple[str, ...] = ()  # commands that run the tests
    test_commands: tuple[str, ...] = ()  # other common ways to run tests, which agents may use
    path: tuple[str, ...] = ()  # directories to put at the front of PATH
    env: dict[str, str] = {}
    downloads: dict[str, str] = {}  # the variables that move its caches, each with a name for the directory
    registry_files: tuple[str, ...] = ()  # in the home directory; they may name private registries
    home_scripts: tuple[str, ...] = ()  # may do so too, but are code, from which no login can be removed
    workflow: str | None = None  # the CI file that was used as evidence for the commands
    gaps: tuple[str, ...] = ()  # what the setup and the check do not verify
    directory: str = "."  # where the commands run, relative to the repository's root
    language: str = ""  # set by detection; empty for a tool that serves any language
    has_tests: bool = True  # False if the check would only compile
    is_needed: bool = False  # another toolchain's check runs it
    script: str = ""  # the text of the scripts or recipes that the check runs
    members: tuple[str, ...] = ()  # the directories of a workspace that its setup installs
    covers: tuple[str, ...] = ()  # patterns for the directories below it that are not separate projects
    links: tuple[str, ...] = ()  # the paths of local dependencies
    activation: str | None = None  # puts its programs first on PATH, if its check relies on that
    scripts: tuple[str, ...] | None = None  # rerun what JavaScript's install command runs; None if impossible
    interpreter: str = ""  # its name, or a path that the sandbox must expose

    @property
    def is_tested(self) -> bool:
        """True if the check runs tests."""
        return self.has_tests and bool(self.check)

    def contains(self, path: str) -> bool:
        """Return True if `path`, which is relative to the repository's root, is below this project."""
        return path != self.directory and (self.directory == "." or path.startswith(f"{self.directory}/"))


class SetupCommands(NamedTuple):
    """A toolchain's part of `install`, whose result agents reuse, and of `setup`."""

    install: Sequence[str]
    setup: Sequence[str]


@dataclass(frozen=True)
class Directory:
    """A directory of the user's checkout and the files in it. File names are relative to `path`."""

    path: Path
    name: str  # relative to the repository's root, which is "."
    files: Collection[str]  # all files that git does not ignore, including those in subdirectories
    committed: Collection[str]  # the files that a new worktree has
    apart: tuple[str, ...] = ()  # the directories inside it that are tested separately
    read_bytes: Callable[[Path], bytes] = Path.read_bytes

    @property
    def in_worktree(self) -> str:
        """The same directory in an agent's worktree, as `[workspace] env` refers to it."""
        return posixpath.normpath(f"${{TESSERA_WORKTREE}}/{self.name.replace('$', '$$')}")

    @property
    def own_files(self) -> set[str]:
        """The files outside the directories that are tested separately."""
        prefixes = tuple(f"{name}/" for name in self.apart)
        return {file for file in self.files if not file.startswith(prefixes)}

    def without(self, paths: Iterable[str]) -> Directory:
        """Return this directory, with some `paths` of the repository marked as tested separately."""
        return replace(self, apart=tuple(posixpath.relpath(path, self.name) for path in paths))

    def holding(self, manifest: str) -> list[str]:
        """Return the directories inside this one that have a file named `manifest`."""
        return sorted(posixpath.dirname(name) for name in self.files if name.endswith(f"/{manifest}"))

    def subdirectory(self, name: str) -> Directory:
        """Return a directory inside this one."""

        def below(files: Collection[str]) -> set[str]:
            return {file.removeprefix(f"{name}/") for file in files if file.startswith(f"{name}/")}

        path = posixpath.normpath(f"{self.name}/{name}")
        return Directory(
            self.path / name, path, below(self.files), below(self.committed), (), self.read_bytes
        )

    def first(self, *names: str) -> str | None:
        """Return the first file in `names` that exists and is not git-ignored, or None."""
        return next((name for name in names if name in self.files), None)

    def text(self, name: str) -> str:
        """Return a file's text, or an empty string if it cannot be read."""
        try:
            return decoded_with_replacements(self.read_bytes(self.path / name))
        except OSError:
            return ""

    def toml(self, name: str) -> dict[str, Any]:
        """Parse a TOML file. A missing or invalid file counts as empty."""
        return _parse(parse_toml, self.text(name))

    def json(self, name: str) -> dict[str, Any]:
        """Parse a JSON file. A missing or invalid file counts as empty."""
        return _parse(json.loads, self.text(name))


def strings(value: object) -> list[str]:
    """Return a string, the strings in a list, or the keys of a mapping."""
    return [item for item in (value if isinstance(value, list | dict) else [value]) if isinstance(item, str)]


def matches(path: str, patterns: Sequence[str]) -> bool:
    """Return True if a path matches one of the patterns. Only `**` matches several directories."""
    return any(
        fnmatchcase(path, pattern) and ("**" in pattern or path.count("/") == pattern.count("/"))
        for pattern in map(posixpath.normpath, patterns)
    )


def _parse(parse: Callable[[str], object], text: str) -> dict[str, Any]:
    try:
        return table(parse(text))
    except (ValueError, RecursionError):
        return {}
