"""Decide whether every part of a shell command line is allowed.

A command that no rule matches is still allowed if it is a common one, such as `cat` or `rm`, and touches only
files that the agent may use. Only the commands and options listed in this module are recognized.

A line is split into simple commands with tree-sitter. That parser is made for editors, so it tolerates errors
and sometimes disagrees with real shells. For example, it skips carriage returns. This module therefore
accepts only syntax that sh, bash and zsh all read the same way.
"""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import islice, pairwise
from pathlib import Path
from typing import Final

import tree_sitter_bash
from msgspec import Struct
from tree_sitter import Language, Node, Parser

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
_BASH: Final = Language(tree_sitter_bash.language())
_LISTS: Final = frozenset(("program", "list", "pipeline", "subshell"))
_OPERATORS: Final = frozenset((";", "&&", "||", "|", "|&", "(", ")"))
_SPACE: Final = re.compile(r"[ \t]+(?:\\\n[ \t]*)*")
_LINE_BREAK: Final = re.compile(r"[ \t]*\n[ \t\n]*")
_ANY_SPACE: Final = re.compile(r"(?:[ \t\n]|(?<=[ \t])\\\n)*")
_PIECE: Final = re.compile(
    r"""(?P<bare>[^\s'"\\$`(){}<>;&|]+) | \\(?P<escaped>.) | '(?P<single>[^']*)'
    | "(?P<double>(?:[^"\\$`]|\\.|\$\?(?!\[)|\$(?="))*)" | (?P<status>\$\?)(?!\[)""",
    re.VERBOSE,
)
_BODY: Final = r"(?P<body>(?:(?![ \t]*(?P=end)).*\n)*)(?P=end)"
_HERE_DOCUMENT: Final = re.compile(rf"<< ?'(?P<end>\w+)'[^\n]*\n{_BODY}")
# The usual way to pass a commit message of several lines.
_QUOTED_TEXT: Final = re.compile(rf"\"\$\(cat << ?'(?P<end>\w+)'\n{_BODY}\n[ \t]*\)\"")
_DUPLICATION: Final = re.compile(r"\d?>&[\d-]")
_REDIRECTION: Final = re.compile(r"(?:\d?(?P<operator><|>>?|>\|)|&>>?)[ \t]*(?P<target>.+)")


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
            parts = _parse_command_line(line)
        except Unsupported:
            return False
        self._directories = {resolve(self._worktree, directory)}
        if not parts or not all(map(self._may_enter, self._directories)):
            return False
        return all(
            self._allows_files([part.path], part.writes)
            if isinstance(part, Redirection)
            else self._allows_command(part.words)
            for part in parts
        )

    def _allows_command(self, words: Sequence[Word]) -> bool:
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

    def _change_directory(self, words: Sequence[Word]) -> bool:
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


def _expand(words: Sequence[Word], directory: Path) -> list[str] | None:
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


# Parsing


class Unsupported(Exception):
    """The command line uses shell syntax that cannot be checked safely, such as `$VAR` or a loop."""


class Word(Struct, frozen=True):
    """One word of a shell command.

    Attributes:
        source: The word as it was written.
        value: The word with its quotes and escapes removed.
        pattern: The glob pattern if the word has unquoted wildcards, or else None.
    """

    source: str
    value: str
    pattern: str | None = None


class Command(Struct, frozen=True):
    """A simple command, including the variable assignments before its name."""

    words: tuple[Word, ...]


class Redirection(Struct, frozen=True):
    """A file that the shell opens for a command."""

    path: str
    writes: bool


def _parse_command_line(line: str) -> list[Command | Redirection]:
    """Return a shell command line's commands and redirections in order, or raise `Unsupported`."""
    if not line.replace("\n", "").replace("\t", "").isprintable():
        raise Unsupported
    source = f"{line.strip()}\n".encode()
    root = Parser(_BASH).parse(source).root_node
    if root.has_error or source[: root.start_byte] or source[root.end_byte :].strip():
        raise Unsupported
    try:
        return list(_parts(root, source))
    except RecursionError:
        raise Unsupported from None


def _parts(node: Node, source: bytes) -> Iterator[Command | Redirection]:
    if node.type in _LISTS:
        yield from _list(node, source)
    elif node.type == "redirected_statement":
        for child in _spaced(node.children, source):
            yield from _parts(child, source)
    elif node.type == "command":
        children = _spaced(node.children, source)
        yield Command(tuple(_word(_text(child, source)) for child in children))
    elif node.type == "file_redirect":
        yield from _redirection(_text(node, source))
    elif node.type == "heredoc_redirect":
        yield from _here_document(node, source)
    else:
        raise Unsupported


def _list(node: Node, source: bytes) -> Iterator[Command | Redirection]:
    """Yield the parts of a list or pipeline. Raise `Unsupported` if shells could split it differently."""
    end = node.start_byte
    follows_statement = False
    for child in node.children:
        gap = source[end : child.start_byte].decode()
        is_operator = child.type in _OPERATORS
        is_statement = not is_operator and child.type != "comment"
        if not (_LINE_BREAK if follows_statement and is_statement else _ANY_SPACE).fullmatch(gap):
            raise Unsupported
        if is_statement:
            yield from _parts(child, source)
        elif (not is_operator and follows_statement and not gap) or source.startswith(
            b"((", child.start_byte
        ):
            raise Unsupported
        end = child.end_byte
        follows_statement = not is_operator
    if source[end : node.end_byte].strip():
        raise Unsupported


def _spaced(nodes: list[Node], source: bytes) -> list[Node]:
    """Check that adjacent syntax tree `nodes` are separated by plain spaces, and return `nodes`.

    Raise `Unsupported` if anything else is between them.
    """
    for left, right in pairwise(nodes):
        gap = source[left.end_byte : right.start_byte].decode()
        if not (_SPACE.fullmatch(gap) or (not gap and source.startswith(b">", right.start_byte))):
            raise Unsupported
    return nodes


def _redirection(text: str) -> Iterator[Redirection]:
    if _DUPLICATION.fullmatch(text):
        return
    match = _REDIRECTION.fullmatch(text)
    if match is None or (target := _word(match["target"])).pattern is not None:
        raise Unsupported
    yield Redirection(target.value, writes=match["operator"] != "<")


def _here_document(node: Node, source: bytes) -> Iterator[Command | Redirection]:
    """Check a here-document, and yield its other redirections, such as `>out` in `cat <<'END' >out`.

    Raise `Unsupported` if the delimiter is not quoted, because the document's text could then run commands
    through `$(...)`.
    """
    if not _HERE_DOCUMENT.fullmatch(_text(node, source)) or not source.startswith(b"\n", node.end_byte):
        raise Unsupported
    first_line = _spaced(node.children[1:-2], source)
    if not first_line or first_line[-1].end_byte != source.index(b"\n", node.start_byte):
        raise Unsupported
    for child in first_line[1:]:
        yield from _redirection(_text(child, source))


def _word(text: str) -> Word:
    """Parse one shell word. Raise `Unsupported` if it has an expansion other than wildcards or `$?`."""
    if quoted := _QUOTED_TEXT.fullmatch(text):
        return Word(text, quoted["body"].rstrip("\n"))
    if re.match(r"#|=\w|!", text):  # zsh replaces `=name` with a path, and `>!` is one of its operators
        raise Unsupported
    value = ""
    pattern = ""
    position = 0
    while position < len(text):
        piece = _PIECE.match(text, position)
        if piece is None or piece.lastgroup is None:
            raise Unsupported
        part = piece[piece.lastgroup]
        position = piece.end()
        if piece.lastgroup == "double":
            part = re.sub(r"""\\(["\\$`])""", r"\1", part)
        value += part
        pattern += part if piece.lastgroup == "bare" else glob.escape(part)
    return Word(text, value, None if pattern == glob.escape(value) else pattern)


def _text(node: Node, source: bytes) -> str:
    return source[node.start_byte : node.end_byte].decode()
