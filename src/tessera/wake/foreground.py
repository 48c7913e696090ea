"""Which program reads the keys of a terminal, and whether a wake may be typed for it at all.

A prompt looks the same whoever shows it: the screen alone cannot tell an agent from a shell behind `ssh`,
nor from an editor with a quoted line. The processes can. Looked at are those in the foreground of the
terminal, and those in the foreground of a terminal that one of them has opened, as `script` does.
"""

from __future__ import annotations

import array
import fcntl
import os
import re
import termios
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from tessera.wake.process_table import Member, holds_terminal, members, words_of

SHELL: Final = "shell_in_front"
TERMINAL: Final = "terminal_in_front"
EDITOR: Final = "editor_in_front"
PASSWORD: Final = "password"  # noqa: S105 - a reason
REASONS: Final = (PASSWORD, EDITOR, TERMINAL, SHELL)

SHELLS: Final = frozenset({
    "ash", "bash", "csh", "dash", "elvish", "fish", "ksh", "mksh", "nu", "pwsh", "sh", "tcsh", "xonsh", "zsh",
})  # fmt: skip
_INTERPRETERS: Final = frozenset({
    "R", "bun", "deno", "ghci", "iex", "irb", "julia", "lua", "node", "perl", "php", "pypy", "python", "ruby",
    "scala",
})  # fmt: skip
_CONSOLES: Final = frozenset({  # they run what is typed, whatever they were started with
    "bpython", "duckdb", "ftp", "gdb", "ipython", "lldb", "mariadb", "mongosh", "mysql", "psql", "ptpython",
    "redis-cli", "sftp", "sqlite3",
})  # fmt: skip
_EDITORS: Final = frozenset({  # and pagers, and choosers
    "dialog", "ed", "emacs", "emacsclient", "ex", "fzf", "gum", "helix", "hx", "joe", "kak", "less", "man",
    "mc", "mcedit", "micro", "more", "most", "nano", "ne", "nvim", "peco", "pico", "ranger", "sk", "tig",
    "vi", "view", "vim", "vimdiff", "whiptail",
})  # fmt: skip
_TERMINALS: Final = frozenset({  # what shows a terminal whose programs cannot be seen from here
    "abduco", "byobu", "cu", "docker", "dtach", "incus", "kubectl", "lxc", "machinectl", "minicom", "mosh",
    "mosh-client", "nerdctl", "nsenter", "oc", "picocom", "podman", "rlogin", "screen", "ssh", "telnet",
    "tmux", "zellij",
})  # fmt: skip
_AGENTS: Final = frozenset({
    "aider", "amp", "claude", "codex", "copilot", "gemini", "goose", "opencode", "qwen",
})  # fmt: skip
_VERSION: Final = re.compile(r"[\d.]+$")  # of `python3.13`
_FOR_SHELLS: Final = re.compile(r"-\w*c|--?[Cc]ommand|-File")  # the option before a program's text
_FOR_INTERPRETERS: Final = re.compile(r"-\w*[cemp]|--(?:eval|execute|print)")
_WITH_VALUE: Final = frozenset(
    {"-o", "+o", "-O", "+O", "-W", "-X", "-r", "--rcfile", "--init-file", "--init-command"}
)


@dataclass(frozen=True, slots=True)
class Discipline:
    """How a terminal treats keys."""

    cooked: bool = False  # it reads whole lines for its program
    echoes: bool = False
    unread: bool = False  # keys wait that no program has read


def discipline(terminal: str) -> Discipline:
    """How a terminal treats keys now; nothing is known of one that cannot be asked."""
    try:
        opened = os.open(terminal, os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK)
    except OSError:
        return Discipline()
    try:
        flags = termios.tcgetattr(opened)[3]
        waiting = array.array("i", [0])
        fcntl.ioctl(opened, termios.FIONREAD, waiting)
        return Discipline(bool(flags & termios.ICANON), bool(flags & termios.ECHO), waiting[0] > 0)
    except (OSError, termios.error):
        return Discipline()
    finally:
        os.close(opened)


def why_not(terminal: str, *, allow_shell: bool = False) -> str | None:
    """None, or why nothing may be typed into a terminal, which is named by its device."""
    found = set(_reasons(members(), terminal))
    if allow_shell:
        found -= {SHELL, TERMINAL}
    return next((reason for reason in REASONS if reason in found), None)


def _reasons(table: dict[int, Member], terminal: str) -> Iterator[str]:
    """What speaks against typing, of each program that reads this terminal or one opened below it."""
    asked = discipline(terminal)
    if asked.cooked and not asked.echoes:
        yield PASSWORD
    front = [one for one in table.values() if one.terminal == terminal and one.group == one.front_group]
    agents = {one.pid for one in front if _is_agent(one)}
    for one in front:
        reason = _reason(one)
        if reason is not None and _reads(table, one, agents, reason):
            yield reason
    if agents:
        return  # in the terminals below it the agent runs its own commands
    pids = {one.pid for one in front}
    opened = {
        one.terminal
        for one in table.values()
        if one.terminal not in (None, terminal) and pids & {above.pid for above in _above(table, one)}
    }
    for below in opened:
        if below is not None:
            yield from _reasons(table, below)


def _above(table: dict[int, Member], process: Member) -> Iterator[Member]:
    while (parent := table.get(process.parent)) is not None:
        yield parent
        process = parent


def _is_agent(process: Member) -> bool:
    """Whether this is a known agent, or an interpreter that runs one, as `node /usr/bin/codex` does."""
    return process.name in _AGENTS or any(
        os.path.basename(word) in _AGENTS for word in words_of(process.pid)[1:2]
    )


def _reads(table: dict[int, Member], process: Member, agents: set[int], reason: str) -> bool:
    """Whether a process in the foreground reads the keys. An agent's servers and hooks stand there as well,
    but read from a pipe; a pager reads text from a pipe, and the keys all the same.
    """
    known = holds_terminal(process.pid, *((0, 1, 2) if reason == EDITOR else (0,)))
    if known is not None:
        return known
    return reason == EDITOR or not any(above.pid in agents for above in _above(table, process))


def _reason(process: Member) -> str | None:
    name = process.name
    if name in SHELLS or _VERSION.sub("", name) in _INTERPRETERS:
        option = _FOR_SHELLS if name in SHELLS else _FOR_INTERPRETERS
        return SHELL if _runs_what_is_typed(words_of(process.pid), option) else None
    if name in _CONSOLES:
        return SHELL
    if name in _EDITORS:
        return EDITOR
    return TERMINAL if name in _TERMINALS else None


def _runs_what_is_typed(words: Sequence[str], program: re.Pattern[str]) -> bool:
    """Whether a shell or an interpreter was given no program, by its command line."""
    rest = iter(words[1:])
    for word in rest:
        if word in ("-i", "-s", "--interactive"):
            return True
        if program.fullmatch(word) or not word.startswith(("-", "+")):
            return False
        if word in _WITH_VALUE:
            next(rest, None)
    return True
