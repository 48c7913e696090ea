"""Split a shell command line into its simple commands and redirections, using tree-sitter.

The tree-sitter parser is made for editors, so it tolerates errors and sometimes disagrees with real shells.
For example, it skips carriage returns. This module therefore accepts only syntax that sh, bash and zsh all
read the same way.
"""

from __future__ import annotations

import glob
import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

import tree_sitter_bash
from msgspec import Struct
from tree_sitter import Language, Node, Parser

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


def parse_command_line(line: str) -> list[Command | Redirection]:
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
