"""Types for toolchain detection: the `Directory` to inspect and the `Toolchain` found there."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from tessera.core.documents.toml_documents import parse_toml
from tessera.core.text.text_decoding import strip_bom

MAKEFILES: Final = ("GNUmakefile", "makefile", "Makefile")


class Toolchain(Struct, frozen=True):
    """A package manager or build tool that a project uses."""

    name: str
    program: str  # must be installed
    manifest: str  # the file that identifies the tool
    setup: tuple[str, ...] = ()  # commands that install the dependencies
    check: tuple[str, ...] = ()  # commands that run the tests
    test_commands: tuple[str, ...] = ()  # other common ways to run tests, which agents may use
    path: tuple[str, ...] = ()  # directories to put at the front of PATH
    env: dict[str, str] = {}
    downloads: dict[str, str] = {}  # the variables that move its caches, each with a name for the directory
    registry_files: tuple[str, ...] = ()  # in the home directory; they may name private registries
    workflow: str | None = None  # the CI file that was used as evidence for the commands
    gaps: tuple[str, ...] = ()  # what the setup and the check do not verify


@dataclass(frozen=True)
class Directory:
    """A directory of the user's checkout and the files in it. File names are relative to `path`."""

    path: Path
    in_worktree: str  # the same directory in an agent's worktree, as `[workspace] env` refers to it
    files: Collection[str]  # all files that git does not ignore, including those in subdirectories
    committed: Collection[str]  # the files that a new worktree has

    def subdirectory(self, name: str) -> Directory:
        """Return a directory inside this one."""

        def below(files: Collection[str]) -> set[str]:
            return {file.removeprefix(f"{name}/") for file in files if file.startswith(f"{name}/")}

        return Directory(
            self.path / name, f"{self.in_worktree}/{name}", below(self.files), below(self.committed)
        )

    def first(self, *names: str) -> str | None:
        """Return the first file in `names` that exists and is not git-ignored, or None."""
        return next((name for name in names if name in self.files), None)

    def text(self, name: str) -> str:
        """Return a file's text, or an empty string if it cannot be read."""
        try:
            return strip_bom((self.path / name).read_bytes()).decode(errors="replace")
        except OSError:
            return ""

    def toml(self, name: str) -> dict[str, Any]:
        """Parse a TOML file. A missing or invalid file counts as empty."""
        return _parse(parse_toml, self.text(name))

    def json(self, name: str) -> dict[str, Any]:
        """Parse a JSON file. A missing or invalid file counts as empty."""
        return _parse(json.loads, self.text(name))


def table(document: Any, *keys: str) -> dict[str, Any]:
    """Return the nested dict `document[key1][key2]...`, or `{}` if it is missing or not a dict."""
    for key in keys:
        document = table(document).get(key)
    return document if isinstance(document, dict) else {}


def _parse(parse: Callable[[str], object], text: str) -> dict[str, Any]:
    try:
        return table(parse(text))
    except (ValueError, RecursionError):
        return {}
