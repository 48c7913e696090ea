"""Terminals with a shell, in which agents are started as people start them. Every terminal is a tmux of its
own, which draws the screen and answers what programs ask a terminal. In a plain one the programs are not told
that there is a tmux.
"""

from __future__ import annotations

import contextlib
import itertools
import re
import shlex
import subprocess
from collections.abc import Callable

import psutil

from tests.system.agents.homes import Home
from tests.system.agents.waiting import Found, until

PROMPT = "shell>"
# What the screen shows once a program takes what is typed. Codex draws its composer before it is ready.
READY = {"claude": r"\u2500\n\u276f", "codex": r"(?m)^ *scripted default", "opencode": r"ctrl\+p commands"}
OPTIONS = {"opencode": ("--port", "0")}  # without a port nobody reaches it
REVIEW = "Hooks need review"  # Codex asks once after hooks were installed
TRUST = "\u203a 2. Trust all"
# What tmux tells its programs about itself.
TOLD = ("TMUX", "TMUX_PANE", "TERM_PROGRAM", "TERM_PROGRAM_VERSION")


class Terminal:
    """A shell in the project's folder."""

    _numbers = itertools.count()

    def __init__(self, home: Home, *, plain: bool = False) -> None:
        self.home = home
        self.socket = str(home.path / f"terminal{next(self._numbers)}")
        untold = [word for variable in TOLD for word in ("-u", variable)] if plain else []
        shell = ["env", *untold, f"PS1={PROMPT} ", "bash", "--norc", "--noprofile"]
        where = ["-x", "120", "-y", "40", "-c", str(home.project)]
        self.pane = self.tmux(
            "set-option",
            "-g",
            "default-terminal",
            "xterm-256color" if plain else "screen-256color",
            ";",
            "new-session",
            "-d",
            *where,
            "-P",
            "-F",
            "#{pane_id}",
            shlex.join(shell),
        ).strip()
        self.until(PROMPT)

    def tmux(self, *words: str) -> str:
        """A command of the terminal's own tmux server; what it printed."""
        ran = subprocess.run(
            ["tmux", "-u", "-S", self.socket, "-f", "/dev/null", *words],
            env=self.home.env,
            cwd=self.home.project,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert ran.returncode == 0, (words, ran.stderr)
        return ran.stdout

    def screen(self) -> str:
        """What is shown."""
        return self.tmux("capture-pane", "-p", "-t", self.pane)

    def until(self, pattern: str) -> str:
        """The screen once it shows this."""

        def look() -> str | None:
            screen = self.screen()
            return screen if re.search(pattern, screen) else None

        return self.wait(look, f"the screen to show {pattern!r}")

    def wait(self, look: Callable[[], Found], what: str) -> Found:
        """The first true answer; a failure shows the screen."""
        try:
            return until(look, what)
        except AssertionError as error:
            raise AssertionError(f"{error}; the screen:\n{self.screen()}") from None

    def press(self, *keys: str) -> None:
        """Press keys by tmux's names, such as Enter, Escape, C-c."""
        self.tmux("send-keys", "-t", self.pane, *keys)

    def type(self, text: str) -> None:
        """Put text at the cursor, as a paste: a program that gets letters faster than people type takes an
        Enter behind them for a line's end.
        """
        self.tmux("set-buffer", "--", text, ";", "paste-buffer", "-p", "-d", "-t", self.pane)

    def enter(self, line: str) -> None:
        """Type a line and press Enter once it is shown: an Enter in the same breath may count as pasted."""
        self.type(line)
        self.until(re.escape(line[-20:]).replace(r"\ ", r"\s+"))
        self.press("Enter")

    def start(self, program: str, *words: str) -> None:
        """Start an agent from the shell and wait for its prompt. The words stand before its name, as those of
        `tessera wake run` do.
        """
        self.press("C-l")  # what an agent has left on the screen looks like a prompt
        self.enter(shlex.join([*words, program, *OPTIONS.get(program, ())]))
        if re.search(REVIEW, self.until(f"{READY[program]}|{REVIEW}")):
            self.wait(self._choose_trust, "the second answer to be chosen")
            self.press("Enter")
            self.until(READY[program])

    def _choose_trust(self) -> bool:
        """Trust all hooks. The question is on the screen before keys are taken."""
        self.press("Down")
        try:
            return bool(until(lambda: TRUST in self.screen(), "the answer", 2))
        except AssertionError:
            return False

    def started(self) -> list[psutil.Process]:
        """What the shell has started and still runs."""
        shell = psutil.Process(int(self.tmux("display-message", "-p", "-t", self.pane, "#{pane_pid}")))
        return shell.children(recursive=True)

    def leave(self) -> None:
        """End the agent as people do, and wait for the shell."""
        self.enter("/exit")
        self.until(PROMPT + r"\s*$")

    def kill(self) -> None:
        """Kill what the shell has started. The shell gets an empty screen."""
        for process in self.started():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        self.press("Enter")
        self.until(PROMPT)
        self.press("-l", "stty sane; reset")
        self.press("Enter")
        self.until(rf"^\s*{PROMPT}\s*$")

    def close(self) -> None:
        """Close the terminal: what runs in it is hung up on."""
        subprocess.run(
            ["tmux", "-S", self.socket, "kill-server"], env=self.home.env, capture_output=True, check=False
        )
