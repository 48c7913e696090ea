"""Find the files that a shell command names, without running it.

The result only selects among files that exist, so a word that is not a path does no harm.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Callable, Iterable, Iterator
from fnmatch import fnmatchcase
from itertools import pairwise
from typing import Final

_OPERATORS: Final = "();<>|&\n`"
_NESTING_MAX: Final = 3  # of commands in quotes, as in `sh -c "..."`
_PREFIX: Final = re.compile(r"!|\{|if|then|else|elif|do|while|until|env|xargs|command|git|\w+=.*|-.*")
# These programs only look at the files that they are given, which are therefore what a command examines.
_SEARCHES: Final = frozenset(
    {"grep", "egrep", "fgrep", "rg", "ag", "ack", "find", "ls", "ls-files", "test", "[", "[[", "wc"}
)
# These may also feed a script to another program, so they count as searches only among their like.
_PRINTERS: Final = frozenset({"cat", "head", "tail", "sort", "cut", "jq", "echo", "true", "exit", "cd"})
_SELECTOR: Final = re.compile(r"::.*|(?::\d+)+$")  # of a test, after the name of its file


def named_paths(command: str) -> list[str]:
    """Return the paths and globs that `command` needs: `run_paths`, and the Python modules that it runs."""
    return [*run_paths(command), *(f"{module}.py" for module in _paths(command, _modules_in))]


def run_paths(command: str) -> list[str]:
    """Return the words that may be paths or globs below the root, unless `command` only searches them."""
    programs = {_program_of(words) for words in _simple_commands(command, levels=0)}
    searches = _SEARCHES | _PRINTERS if programs <= _SEARCHES | _PRINTERS else _SEARCHES

    def names_in(words: list[str]) -> Iterator[str]:
        is_search = _program_of(words) in searches and "-exec" not in words
        return _pattern_files(words) if is_search else _names_in(words)

    return _paths(command, names_in)


def matching(names: Iterable[str], paths: Iterable[str]) -> list[str]:
    """Return those of `paths` that one of `names` spells, or matches as a shell's glob."""
    patterns = [name.split("/") for name in names]
    return [path for path in paths if any(_matches(path.split("/"), pattern) for pattern in patterns)]


def _matches(parts: list[str], pattern: list[str]) -> bool:
    return parts == pattern or (len(parts) == len(pattern) and all(map(fnmatchcase, parts, pattern)))


def _paths(command: str, names_in: Callable[[list[str]], Iterable[str]]) -> list[str]:
    directory = "."
    paths: list[str] = []
    for words in _simple_commands(command, _NESTING_MAX):
        if _program_of(words) == "cd":
            directory = posixpath.join(directory, words[-1])
            continue
        for name in names_in(words):  # a subshell's `cd` ends with it, so both directories count
            paths += (posixpath.normpath(posixpath.join(start, name)) for start in (".", directory))
    return [path for path in dict.fromkeys(paths) if path.partition("/")[0] not in ("", ".", "..")]


def _program_of(words: list[str]) -> str:
    return next((word for word in words if not _PREFIX.fullmatch(word)), "")


def _simple_commands(command: str, levels: int) -> Iterator[list[str]]:
    """Yield the words between the operators of `command`, and those of the commands that it quotes."""
    words: list[str] = []
    for token in [*_tokens(command), ";"]:
        if token.strip(_OPERATORS):
            words.append(token)
            if levels and re.search(r"[\s(`]", token):
                yield from _simple_commands(token, levels - 1)
        elif words and token.strip("<>"):  # the file of a redirection belongs to its command
            yield words
            words = []


def _tokens(command: str) -> list[str]:
    lexer = shlex.shlex(command.replace("\\\n", ""), posix=True, punctuation_chars=_OPERATORS)
    lexer.whitespace = " \t\r"
    lexer.whitespace_split = True
    lexer.commenters = ""
    try:
        return list(lexer)
    except ValueError:  # an unbalanced quote, as in a comment or a here-document
        return re.findall(r"""[();<>|&\n`]|[^\s();<>|&`'"]+""", command)


def _names_in(words: list[str]) -> Iterator[str]:
    for word in words:
        yield word
        yield _SELECTOR.sub("", word).rpartition("=")[2].removeprefix("$PWD/")
    yield from _modules_in(words)


def _modules_in(words: list[str]) -> Iterator[str]:
    """Yield the Python modules that a command runs, as paths without an extension."""
    return (word.replace(".", "/") for previous, word in pairwise(words) if previous == "-m")


def _pattern_files(words: list[str]) -> Iterator[str]:
    """Yield the files from which a search reads what it looks for."""
    is_test = _program_of(words) in ("test", "[", "[[")  # its `-f` has another meaning
    for previous, word in pairwise(["", *words]):
        if (previous in ("-f", "--file") and not is_test) or word.startswith("--file="):
            yield word.removeprefix("--file=")
