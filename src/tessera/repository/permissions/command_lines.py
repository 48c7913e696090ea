"""Decide whether every part of a shell command line is allowed."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path
from typing import Final

from tessera.repository.permissions import file_commands, shell
from tessera.repository.permissions.paths import is_protected, resolve

DIRECTORIES_MAX: Final = 16
MATCHES_MAX: Final = 1_000  # of one wildcard
_STREAMS: Final = frozenset(("/dev/null", "/dev/stdout", "/dev/stderr"))
_HARMLESS_VARIABLE: Final = re.compile(
    r"(?:CI|FORCE_COLOR|NO_COLOR|PYTHONDONTWRITEBYTECODE|PYTHONUNBUFFERED|RUST_BACKTRACE)=\w*"
)
_PYTHON_PATH: Final = re.compile(r"PYTHONPATH=(?:\.|\w[\w/]*)")


class CommandLine:
    """Decides whether an agent may run a shell command line without a person's approval.

    A `cd` may fail or run in a subshell, so each relative path is checked against every directory that the
    shell could be in at that point.
    """

    def __init__(
        self, worktree: Path, has_rule: Callable[[str], bool], may_use: Callable[[Path, bool], bool]
    ) -> None:
        """Create a checker for commands that run in `worktree`.

        `has_rule(command)` returns True if an `allow` rule matches a single command. `may_use(path, writes)`
        returns True if the agent may access a resolved path: for writing if `writes` is True, otherwise for
        reading.
        """
        self._worktree = worktree
        self._has_rule = has_rule
        self._may_use = may_use
        self._directories = {worktree}

    def is_allowed(self, line: str, directory: str) -> bool:
        """Return True if the shell command `line`, run in `directory`, needs no approval."""
        try:
            parts = shell.parse(line)
        except shell.Unsupported:
            return False
        self._directories = {resolve(self._worktree, directory)}
        if not parts or not all(map(self._may_enter, self._directories)):
            return False
        return all(
            self._allows_files([part.path], part.writes)
            if isinstance(part, shell.Redirection)
            else self._allows_command(part.words)
            for part in parts
        )

    def _allows_command(self, words: Sequence[shell.Word]) -> bool:
        first = words[0].source
        if first == "cd":
            return self._change_directory(words)
        if self._has_rule(" ".join(word.source for word in words)):
            return True
        if len(words) > 1 and (_HARMLESS_VARIABLE.fullmatch(first) or _PYTHON_PATH.fullmatch(first)):
            return self._allows_command(words[1:])
        if first == "timeout" and len(words) > 2 and re.fullmatch(r"\d+[sm]?", words[1].source):
            return self._allows_command(words[2:])
        if words[0].pattern is not None:
            return False
        for directory in self._directories:
            values = _expand(words, directory)
            files = None if values is None else file_commands.files_of_command(values)
            if files is None or not self._allows_files(files.paths, files.writes):
                return False
        return True

    def _change_directory(self, words: Sequence[shell.Word]) -> bool:
        if len(words) != 2 or words[1].pattern is not None or words[1].value.startswith(("-", "+")):
            return False
        path = os.path.expanduser(words[1].value)
        if ".." in Path(path).parts:
            return False  # the shell goes back along symbolic links
        reached = {resolve(directory, path) for directory in self._directories}
        self._directories |= reached
        has_rule = self._has_rule(f"cd {words[1].source}")
        return len(self._directories) <= DIRECTORIES_MAX and (has_rule or all(map(self._may_enter, reached)))

    def _may_enter(self, directory: Path) -> bool:
        return directory.is_relative_to(self._worktree) and not is_protected(directory, self._worktree)

    def _allows_files(self, paths: Sequence[str], writes: bool) -> bool:
        if not paths:  # some commands default to the current directory
            return all(self._may_use(directory, False) for directory in self._directories)
        return all(
            path in _STREAMS or self._may_use(resolve(directory, path), writes)
            for path in paths
            for directory in self._directories
        )


def _expand(words: Sequence[shell.Word], directory: Path) -> list[str] | None:
    """Expand wildcards as the shell will. Return None if the result depends on the shell or is too long."""
    values = []
    for word in words:
        matches: list[str] = []
        if word.pattern is not None:
            if re.search(r"\[|\*\*|^~|(?:^|/)\.[^/]*[*?]", word.pattern):
                return None
            matches = sorted(islice(glob.iglob(word.pattern, root_dir=directory), MATCHES_MAX))
            if len(matches) == MATCHES_MAX:
                return None
        values += matches or [word.value]
    return values
