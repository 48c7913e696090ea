"""Run the git commands that only read a repository's history."""

from __future__ import annotations

import os
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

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

    @property
    def common_dir(self) -> Path:
        """The git directory that all worktrees of the repository share."""
        link = self.git_dir / "commondir"
        return (
            self.git_dir / (os.fsdecode(link.read_bytes()).rstrip("\n") if link.exists() else "")
        ).resolve()

    def run(self, *args: str, stdin: bytes = b"") -> bytes:
        """Run a command and return its stdout. Raise `Unreadable` if it fails."""
        try:
            result = subprocess.run(  # noqa: S603
                self._command(args),
                input=stdin,
                env=_environment(),
                capture_output=True,
                timeout=COMMAND_SECONDS_MAX,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise Unreadable(f"git cannot read {self.git_dir}: {error}") from error
        if result.returncode:
            raise Unreadable(f"git cannot read {self.git_dir}: {os.fsdecode(result.stderr).strip()}")
        return result.stdout

    @contextmanager
    def stream(self, *args: str, timeout: float | None = COMMAND_SECONDS_MAX) -> Iterator[IO[bytes]]:
        """Context manager that runs a command and yields its stdout. An exception stops the command.

        Raise `Unreadable` if the command fails. No checked-out `.gitattributes` applies to it, so a change
        cannot have its own files treated as binary.
        """
        try:
            process = subprocess.Popen(  # noqa: S603
                self._command(args),
                cwd=self.git_dir,
                env=_environment() | {"GIT_INDEX_FILE": str(self.git_dir / "tessera-no-index")},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
            )
        except OSError as error:
            raise Unreadable(f"git cannot read {self.git_dir}: {error}") from error
        assert process.stdout is not None
        timer = threading.Timer(timeout or 0, process.kill)
        with process:
            try:
                if timeout:
                    timer.start()
                yield process.stdout
                if code := process.wait():
                    cause = "was stopped or took too long" if code < 0 else f"exited with code {code}"
                    raise Unreadable(f"git {args[0]} {cause}: try again, or run git in the repository")
            finally:
                timer.cancel()
                process.kill()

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
            common = self.common_dir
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

    def _command(self, args: tuple[str, ...]) -> list[str]:
        options = [word for setting in _SETTINGS for word in ("-c", setting)]
        return ["git", *options, f"--git-dir={self.git_dir}", *args]


def _environment() -> dict[str, str]:
    # Other GIT_ variables can redirect a command to another repository.
    env = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    env |= {name: value for name, value in os.environ.items() if name.startswith("GIT_CONFIG")}
    return env | {"GIT_TERMINAL_PROMPT": "0"}


def reader_of(directory: Path) -> Reader | None:
    """Return a reader for the checkout that contains `directory`, or None if there is none."""
    layout = layout_of(directory)
    return Reader(layout.git_dir) if layout else None


def reader_near(store: str) -> Reader | None:
    """Return a reader for the repository that contains a store's file, or else the current directory."""
    return (reader_of(Path(path_of(store)).parent) if is_file(store) else None) or reader_of(Path(os.curdir))
