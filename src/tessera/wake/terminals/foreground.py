"""Decide whether it is safe to type into a terminal, by finding which program reads its input.

The screen alone can mislead: a remote shell, or a quoted line in an editor, can look like an agent's prompt.
This module therefore inspects the terminal's foreground processes. If one of them opened a nested terminal,
as `script` does, that terminal is inspected too.
"""

from __future__ import annotations

import array
import fcntl
import os
import re
import termios
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import psutil

from tessera.agent_programs import PROGRAMS
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.wake.processes import HAS_PROC, program_name, ps

SHELL: Final = "shell_in_front"
TERMINAL: Final = "terminal_in_front"
EDITOR: Final = "editor_in_front"
PASSWORD: Final = "password"  # noqa: S105 - a reason code
REASONS: Final = (PASSWORD, EDITOR, TERMINAL, SHELL)
SHELLS: Final = frozenset({
    "ash", "bash", "csh", "dash", "elvish", "fish", "ksh", "mksh", "nu", "pwsh", "sh", "tcsh", "xonsh", "zsh",
})  # fmt: skip
_INTERPRETERS: Final = frozenset({
    "R", "bun", "deno", "ghci", "iex", "irb", "julia", "lua", "node", "perl", "php", "pypy", "python", "ruby",
    "scala",
})  # fmt: skip
_CONSOLES: Final = frozenset({  # These execute their input regardless of their arguments.
    "bpython", "duckdb", "ftp", "gdb", "ipython", "lldb", "mariadb", "mongosh", "mysql", "psql", "ptpython",
    "redis-cli", "sftp", "sqlite3",
})  # fmt: skip
_EDITORS: Final = frozenset({  # Includes pagers and pickers.
    "dialog", "ed", "emacs", "emacsclient", "ex", "fzf", "gum", "helix", "hx", "joe", "kak", "less", "man",
    "mc", "mcedit", "micro", "more", "most", "nano", "ne", "nvim", "peco", "pico", "ranger", "sk", "tig",
    "vi", "view", "vim", "vimdiff", "whiptail",
})  # fmt: skip
_TERMINALS: Final = frozenset({  # These hide the programs that run inside them.
    "abduco", "byobu", "cu", "docker", "dtach", "incus", "kubectl", "lxc", "machinectl", "minicom", "mosh",
    "mosh-client", "nerdctl", "nsenter", "oc", "picocom", "podman", "rlogin", "screen", "ssh", "telnet",
    "tmux", "zellij",
})  # fmt: skip
_AGENTS: Final = frozenset({*PROGRAMS, "aider", "amp", "copilot", "goose"})
_VERSION: Final = re.compile(r"[\d.]+$")  # As in `python3.13`.
_SHELL_SCRIPT_OPTION: Final = re.compile(r"-\w*c|--?[Cc]ommand|-File")  # Options that pass a script.
_INTERPRETER_SCRIPT_OPTION: Final = re.compile(r"-\w*[cemp]|--(?:eval|execute|print)")
_OPTIONS_WITH_VALUE: Final = frozenset(
    {"-o", "+o", "-O", "+O", "-W", "-X", "-r", "--rcfile", "--init-file", "--init-command"}
)


@dataclass(frozen=True, slots=True)
class Discipline:
    """A terminal's input settings (its "line discipline"), and whether it has unread input."""

    cooked: bool = False  # Canonical mode: the kernel buffers whole lines.
    echoes: bool = False
    unread: bool = False  # There is input that no program has read yet.


@dataclass(frozen=True, slots=True)
class Process:
    """A process, with its controlling terminal and that terminal's foreground process group."""

    pid: int
    parent: int
    group: int
    terminal: str | None  # Device path.
    front_group: int  # The terminal's foreground process group.
    name: str


def discipline(terminal: str) -> Discipline:
    """Query a terminal's line discipline, returning the defaults if that fails."""
    try:
        descriptor = os.open(terminal, os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK)
    except OSError:
        return Discipline()
    try:
        flags = termios.tcgetattr(descriptor)[3]  # The local modes.
        waiting = array.array("i", [0])
        fcntl.ioctl(descriptor, termios.FIONREAD, waiting)
        return Discipline(
            cooked=bool(flags & termios.ICANON), echoes=bool(flags & termios.ECHO), unread=waiting[0] > 0
        )
    except (OSError, termios.error):
        return Discipline()
    finally:
        os.close(descriptor)


def why_not(terminal: str, *, allow_shell: bool = False) -> str | None:
    """Return why it is unsafe to type into a terminal device, or None if it is safe."""
    reasons = set(_reasons(all_processes(), terminal))
    if allow_shell:
        reasons -= {SHELL, TERMINAL}
    return next((reason for reason in REASONS if reason in reasons), None)


def _reasons(table: dict[int, Process], terminal: str) -> Iterator[str]:
    """Yield the reasons why it is unsafe to type into `terminal` now.

    For example, a program may be asking for a password. Nested terminals are checked too.
    """
    mode = discipline(terminal)
    if mode.cooked and not mode.echoes:
        yield PASSWORD
    front = [
        process
        for process in table.values()
        if process.terminal == terminal and process.group == process.front_group
    ]
    agents = {process.pid for process in front if _is_agent(process)}
    for process in front:
        reason = _reason(process)
        if reason is not None and _reads_keyboard(table, process, agents, reason):
            yield reason
    if agents:
        return  # Nested terminals only run the agent's own commands.
    pids = {process.pid for process in front}
    nested_terminals = {
        process.terminal
        for process in table.values()
        if process.terminal not in (None, terminal)
        and pids & {ancestor.pid for ancestor in _ancestors(table, process)}
    }
    for nested in filter(None, nested_terminals):
        yield from _reasons(table, nested)


def _ancestors(table: dict[int, Process], process: Process) -> Iterator[Process]:
    while (parent := table.get(process.parent)) is not None:
        yield parent
        process = parent


def _is_agent(process: Process) -> bool:
    """Return True if a process is a known agent program, even one run as `node /usr/bin/codex`."""
    names = [process.name, *command_line(process.pid)[:2]]
    return not _AGENTS.isdisjoint(map(program_name, names))


def _reads_keyboard(table: dict[int, Process], process: Process, agents: set[int], reason: str) -> bool:
    """Return True if a foreground process reads keyboard input.

    Normally that means its stdin is the terminal. An editor or pager (`reason` is `EDITOR`) can read keys
    even with piped stdin, so its stdout and stderr are checked too.
    """
    descriptors = (0, 1, 2) if reason == EDITOR else (0,)
    holds_terminal = _holds_terminal(process.pid, *descriptors)
    if holds_terminal is not None:
        return holds_terminal
    # Its open files are unknown, so assume that only the commands of an agent do not read keys.
    return reason == EDITOR or not any(ancestor.pid in agents for ancestor in _ancestors(table, process))


def _reason(process: Process) -> str | None:
    name = process.name
    if name in SHELLS or _VERSION.sub("", name) in _INTERPRETERS:
        option = _SHELL_SCRIPT_OPTION if name in SHELLS else _INTERPRETER_SCRIPT_OPTION
        return SHELL if _is_interactive(command_line(process.pid), option) else None
    if name in _CONSOLES:
        return SHELL
    if name in _EDITORS:
        return EDITOR
    return TERMINAL if name in _TERMINALS else None


def _is_interactive(argv: Sequence[str], script_option: re.Pattern[str]) -> bool:
    """Return True if a shell's or interpreter's arguments make it interactive."""
    rest = iter(argv[1:])
    for arg in rest:
        if arg in ("-i", "-s", "--interactive"):
            return True
        if script_option.fullmatch(arg) or not arg.startswith(("-", "+")):
            return False
        if arg in _OPTIONS_WITH_VALUE:
            next(rest, None)
    return True


def all_processes() -> dict[int, Process]:
    """Return all processes on this machine, keyed by PID."""
    if not HAS_PROC:
        return _from_ps()
    table = {}
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        before, _, after = _read(pid, "stat").decode(errors="replace").rpartition(")")
        if after:  # Empty if the process has exited.
            _, parent, group, _, device, front = after.split()[:6]
            name = before.partition("(")[2].lstrip("-")
            table[pid] = Process(pid, int(parent), int(group), _device(int(device)), int(front), name)
    return table


def _from_ps() -> dict[int, Process]:
    lines = ps("-A", "-o", "pid=,ppid=,pgid=,tpgid=,tty=,comm=").splitlines()
    table = {}
    for pid, parent, group, front, device, name in (line.split(None, 5) for line in lines):
        terminal = None if "?" in device else f"/dev/{device}"
        program = name.rpartition("/")[2].lstrip("-")
        table[int(pid)] = Process(int(pid), int(parent), int(group), terminal, int(front), program)
    return table


def _device(number: int) -> str | None:
    """Convert a `tty_nr` from /proc to a device path. See proc(5)."""
    major = number >> 8 & 0xFFF
    minor = number & 0xFF | number >> 12 & 0xFFF00
    if 136 <= major <= 143:  # The major numbers of pseudo-terminals.
        return f"/dev/pts/{(major - 136) * 256 + minor}"
    return f"/dev/tty{minor}" if number else None


def command_line(pid: int) -> list[str]:
    """Return a process's command-line arguments, or an empty list if they cannot be read."""
    try:
        return psutil.Process(pid).cmdline()
    except PROCESS_ERRORS:
        return []


def _holds_terminal(pid: int, *descriptors: int) -> bool | None:
    """Return True if a process has a terminal open on any of `descriptors`, or None if unknown."""
    if not HAS_PROC:
        return None
    files = (Path(f"/proc/{pid}/fd/{descriptor}") for descriptor in descriptors)
    try:
        targets = [str(file.readlink()) for file in files if file.is_symlink()]
    except OSError:
        return None
    return any(target.startswith(("/dev/pts/", "/dev/tty")) for target in targets)


def _read(pid: int, name: str) -> bytes:
    try:
        file = os.open(f"/proc/{pid}/{name}", os.O_RDONLY)
    except OSError:
        return b""
    try:
        return os.read(file, 65_536)
    except OSError:
        return b""
    finally:
        os.close(file)
