"""Decide whether every part of a shell command line is allowed.

A command that no rule matches is still allowed if it is a common one, such as `cat` or `rm`, and touches only
files that the agent may use. Only the commands and options listed in this module are recognized.
"""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path
from typing import Final

from msgspec import Struct

from tessera.repository.permissions import shell
from tessera.repository.permissions.paths import is_protected, resolve

DIRECTORIES_MAX: Final = 16
MATCHES_MAX: Final = 1_000  # of one wildcard
_STREAMS: Final = frozenset(("/dev/null", "/dev/stdout", "/dev/stderr"))
_HARMLESS_VARIABLE: Final = re.compile(
    r"(?:CI|FORCE_COLOR|NO_COLOR|PYTHONDONTWRITEBYTECODE|PYTHONUNBUFFERED|RUST_BACKTRACE)=\w*"
)
_PYTHON_PATH: Final = re.compile(r"PYTHONPATH=(?:\.|\w[\w/]*)")
_GIT_OPTIONS: Final = (
    r"-[bpsuw]+|-[nU]?\d*|--(?:abbrev-ref|all|branch|cached|check|decorate|graph|name-only|name-status"
    r"|no-color|numstat|oneline|porcelain|short|show-toplevel|staged|stat)?"
)
# The options of each command. Options that name a file, follow links or run a program are left out.
_READERS: Final = {
    "cat": r"-[Abns]+",
    "cut": r"-[bcdf].*",
    "diff": r"-[quw]+",
    "find": r"-(?:i?name|type|path|maxdepth|mindepth|not|o|print|prune)",
    "git diff": _GIT_OPTIONS,
    "git log": _GIT_OPTIONS,
    "git ls-files": _GIT_OPTIONS,
    "git rev-parse": _GIT_OPTIONS,
    "git show": _GIT_OPTIONS,
    "git status": _GIT_OPTIONS,
    "grep": r"-[EFHILPachilnoqrsvwx]*(?:[ABCm]?\d*)|--(?:color|exclude|exclude-dir|include)=.*",
    "head": r"-[cn]?\d*",
    "ls": r"-[1AFRSadhlrt]+",
    "nl": r"-ba",
    "rg": r"-[FHNScilnoqsvw]*(?:[ABCgmt]?\d*)|--(?:glob|type)(?:=.*)?",
    "sort": r"-[Vfhnru]+|-[kt].*",
    "tail": r"-(?:[cn]\+?)?\d*",
    "wc": r"-[clmw]+",
}
_WRITERS: Final = {"mkdir": r"-p", "rm": r"-[fr]+", "tee": r"-a", "touch": r"-c", "uniq": r"-[cdiu]+"}
_WITHOUT_FILES: Final = frozenset(("echo", "pwd", "sleep", "tr", "true", "which"))
# One `p`, `d` or `s` command. Others, and the flags `e` and `w`, can run a program or open a file.
_SED_SCRIPT: Final = re.compile(
    r"(?:\d+(?:,(?:\d+|\$))?|\$)?(?:[pd]|s(?P<mark>[/|#])(?:(?:\\.|(?!(?P=mark))[^\\\n])*(?P=mark)){2}[gIp\d]*)"
)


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
            parts = shell.parse_command_line(line)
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
            files = None if values is None else _files_of_command(values)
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


class Files(Struct, frozen=True):
    """A shell command's file arguments, and whether the command writes to those files."""

    paths: Sequence[str]
    writes: bool = False


def _files_of_command(words: Sequence[str]) -> Files | None:
    """Return the files that the command `words` reads or changes.

    Return None if the command or one of its options is not recognized, because it could then do anything.
    """
    length = 2 if words[0] == "git" else 1
    name = " ".join(words[:length])
    arguments = words[length:]
    options = [word for word in arguments if word.startswith("-")]
    operands = [word for word in arguments if not word.startswith("-")]
    if name in _WITHOUT_FILES:
        return Files(())
    if name == "sed":
        is_known = operands and _SED_SCRIPT.fullmatch(operands[0]) and {*options} <= {"-E", "-i", "-n", "-r"}
        return Files(operands[1:], writes="-i" in options) if is_known else None
    known = _READERS.get(name) or _WRITERS.get(name)
    if known is None or not all(re.fullmatch(known, option) for option in options):
        return None
    if name in ("grep", "rg") and not {"-", "--"} & {*options}:
        del operands[:1]  # the pattern
    return Files(operands, writes=name in _WRITERS)
