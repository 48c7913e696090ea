"""Run the git commands that only read a repository's history."""

from __future__ import annotations

import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidState
from tessera.core.locations.git_layout import layout_of
from tessera.core.locations.store_paths import is_file, path_of

HEADS: Final = "refs/heads/"
OBJECT_ID: Final = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
COMMAND_SECONDS_MAX: Final = 60
_SETTINGS: Final = ("color.ui=false", "i18n.logOutputEncoding=UTF-8", "log.showSignature=false")


class Unreadable(InvalidState):
    """Git is missing, or cannot read the repository."""


@dataclass(frozen=True)
class Reader:
    """Reads the repository whose git directory is `git_dir`."""

    git_dir: Path

    def run(self, *args: str, stdin: bytes = b"") -> bytes:
        """Run a command and return its stdout. Raise `Unreadable` if it fails."""
        options = [word for setting in _SETTINGS for word in ("-c", setting)]
        # Other GIT_ variables can redirect a command to another repository.
        env = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
        env |= {name: value for name, value in os.environ.items() if name.startswith("GIT_CONFIG")}
        try:
            result = subprocess.run(  # noqa: S603
                ["git", *options, f"--git-dir={self.git_dir}", *args],  # noqa: S607
                input=stdin,
                env=env | {"GIT_TERMINAL_PROMPT": "0"},
                capture_output=True,
                timeout=COMMAND_SECONDS_MAX,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise Unreadable(f"git cannot read {self.git_dir}: {error}") from error
        if result.returncode:
            raise Unreadable(f"git cannot read {self.git_dir}: {os.fsdecode(result.stderr).strip()}")
        return result.stdout

    def fields(self, *args: str, stdin: bytes = b"") -> list[str]:
        """Run a command that was given `-z`, and return the NUL-terminated fields of its stdout."""
        return os.fsdecode(self.run(*args, stdin=stdin)).split("\0")[:-1]

    def refs(self, *prefixes: str) -> dict[str, str]:
        """Map the full names of the refs below `prefixes` to their commits."""
        lines = self.run("for-each-ref", "--format=%(refname) %(objectname)", *prefixes).splitlines()
        return {name: commit for name, _, commit in (os.fsdecode(line).rpartition(" ") for line in lines)}

    def may_have_logged(self, text: str, branch: str = "") -> bool:
        """Return False if the files show that `text` is not in the reflog of `branch`, or else of any."""
        try:
            link = self.git_dir / "commondir"
            common = self.git_dir / (os.fsdecode(link.read_bytes()).rstrip("\n") if link.exists() else "")
            logs = common / "logs" / HEADS
            files = (file for file in ([logs / branch] if branch else logs.rglob("*")) if file.is_file())
            has_files = (common / HEADS).is_dir()  # and no reftable
            return not has_files or any(os.fsencode(text) in file.read_bytes() for file in files)
        except OSError:
            return True

    def head(self) -> tuple[str, str]:
        """Return the checked-out commit, and its branch or else "HEAD"."""
        commit, ref = os.fsdecode(self.run("rev-parse", "HEAD", "--symbolic-full-name", "HEAD")).split()
        return commit, ref.removeprefix(HEADS)


def reader_of(directory: Path) -> Reader | None:
    """Return a reader for the checkout that contains `directory`, or None if there is none."""
    layout = layout_of(directory)
    return Reader(layout.git_dir) if layout else None


def reader_near(store: str) -> Reader | None:
    """Return a reader for the repository that contains a store's file, or else the current directory."""
    return (reader_of(Path(path_of(store)).parent) if is_file(store) else None) or reader_of(Path(os.curdir))
