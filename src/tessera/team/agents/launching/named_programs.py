"""Locate the files that an agent's command runs, such as `agent.py` in `python agent.py`.

They may be in the agent's worktree or in the user's checkout.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tessera.repository.git.state_directory import homes
from tessera.repository.git.worktree import Worktree
from tessera.repository.sandbox import toolchains
from tessera.repository.sandbox.policy import Access
from tessera.repository.workspace.workspaces import Workspaces

_INTERPRETER: Final = re.compile(r"(ba|da|z)?sh|python[\d.]*|node|ruby|perl")
_LITERAL_WORD: Final = r"""(?:'[^']*'|"[^"$`\\]*"|[\w@%+=:,./~-])+"""
_LITERAL_START: Final = re.compile(rf"(?:[ \t]*{_LITERAL_WORD}(?![^\s;|&<>]))*")
_ASSIGNMENT: Final = re.compile(r"\w+=")


def locate_programs(
    argv: Sequence[str], workspaces: Workspaces, worktree: Worktree
) -> tuple[list[str], Access]:
    """Resolve the executable and script paths in `argv`, so that the command can run in `worktree`.

    Return the new command and the sandbox access needed to read those files. A relative path that is missing
    from the worktree, such as an untracked script, is resolved in the user's checkout.
    """
    argv = list(argv)
    root = workspaces.repository.root
    readable = []
    for index in _programs_in(argv):
        path = Path(os.path.expanduser(argv[index]))
        if not path.is_absolute():
            if os.path.lexists(worktree.path / path):
                continue
            path = Path(os.path.normpath(root / path))
            if os.path.realpath(path) != str(path):  # an agent may have landed the link
                continue
        if os.path.isfile(path):
            argv[index] = str(path)
            if not _is_managed(path, workspaces):
                readable += toolchains.of_program(path, Path.home())
    return argv, Access(read=tuple(readable))


def locate_programs_in_shell(line: str, workspaces: Workspaces, worktree: Worktree) -> tuple[str, Access]:
    """Resolve the executable and script paths in a shell command `line`, for running it in `worktree`.

    Return the new line and the sandbox access needed to read those files. Only the leading literal words are
    examined, up to the first `$`, `|`, `;` or similar.
    """
    start = _LITERAL_START.match(line)
    assert start is not None
    written = list(re.finditer(_LITERAL_WORD, start[0]))
    words = ["".join(shlex.split(word[0])) for word in written]
    located, access = locate_programs(words, workspaces, worktree)
    for word, before, after in reversed(list(zip(written, words, located, strict=True))):
        if after != before:
            line = line[: word.start()] + shlex.quote(after) + line[word.end() :]
    return line, access


def _programs_in(argv: Sequence[str]) -> list[int]:
    """Return the indexes of the words in `argv` that are file paths of an executable or script.

    For example, the result is `[0]` for `./agent -v`. For `python agent.py` it is `[1]`, because a bare
    command name such as `python` is not a path.
    """
    words = [
        index
        for index, word in enumerate(argv)
        if word not in ("env", "exec") and not word.startswith("-") and not _ASSIGNMENT.match(word)
    ]
    if not words:
        return []
    program = argv[words[0]]
    script = words[1:2] if _INTERPRETER.fullmatch(os.path.basename(program)) else []
    return [words[0], *script] if os.sep in program else script


def _is_managed(path: Path, workspaces: Workspaces) -> bool:
    """Return True if `path` is in Tessera's state directory or in a directory that agents can write to.

    An agent could replace the file at `path` with a link to a private directory. If the result is True, the
    caller must not make the link's destination readable in the sandbox.
    """
    settings = workspaces.sandbox_settings
    root = workspaces.repository.root
    writable = [root / os.path.expanduser(entry) for entry in (settings.write if settings else ())]
    managed = {directory.resolve() for directory in (*homes(), *writable)}
    resolved = map(Path.resolve, (path, *path.parents))
    return any(not managed.isdisjoint((above, *above.parents)) for above in resolved)
