"""One run of the *check*, the project's test command, whose result no cache may change.

A cache that is keyed by content, such as downloads and compiled objects, is safe. The others guess what a
result depends on, so each language turns them off. It does that with variables, which also reach a tool that
a Makefile or a script starts.

Why: docs/decisions/coding-agents.md#only-caches-by-content-reach-the-check
"""

from __future__ import annotations

import posixpath
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tessera.repository.git.command import Git


@dataclass(frozen=True)
class CheckRun:
    """What is known about a run before its setup starts."""

    git: Git
    commit: str
    files: Mapping[str, str]  # the commit's paths, with their modes and hashes
    worktree: Path
    env: Mapping[str, str]  # what the commands would get otherwise
    commands: str  # the text of the installation and setup commands
    scratch: Path  # an empty directory that the commands can write to
    run_id: str  # a word that no other run has

    @cached_property
    def names(self) -> set[str]:
        """The names of the files, without their directories."""
        return {posixpath.basename(path) for path in self.files}

    def appended(self, name: str, separator: str, value: str) -> str:
        """Return the value of the variable `name`, followed by `value`."""
        return separator.join(filter(None, (self.env.get(name), value)))

    def has_program(self, name: str) -> bool:
        """Return True if the commands can find a program."""
        return shutil.which(name, path=self.env.get("PATH")) is not None

    def containing(self, pattern: str, manifest: str) -> list[str]:
        """Return the files called `manifest` that match a regular expression, each as `COMMIT:PATH`."""
        if manifest not in self.names:
            return []
        search = ("grep", "-z", "--name-only", "--extended-regexp", pattern)
        return self.git.fields(*search, self.commit, "--", f"*{manifest}", exit_codes=(0, 1))
