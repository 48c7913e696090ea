"""Terminals in which tests start agent programs from a shell, as a user would.

Each terminal is a separate tmux server, which renders the screen and responds to terminal queries. A plain
terminal hides tmux from the programs.
"""

from __future__ import annotations

import contextlib
import itertools
import re
import shlex
import subprocess
import time
from collections.abc import Callable
from functools import partial

import psutil

from tests.system.agents.homes import Home
from tests.system.agents.waiting import Found, until

PROMPT = "shell>"
# Patterns that show a program is ready for input. Codex draws its composer before it is ready.
READY = {
    "claude": r"\u2500\n\u276f",
    "codex": r"(?mi)^ *(scripted|gpt-\S+) (default|low|medium|high)",
    "opencode": r"ctrl\+p commands",
}
# What Codex and Claude Code ask once after an installation, with the key that selects the answer.
DIALOGS = {
    "Hooks need review": ("Down", "\u203a 2. Trust all"),
    "New MCP server found": ("Up", "\u276f Use this"),
}
PRESSES_MAX = 10
REACTION_SECONDS = 15  # after which a key counts as dropped; one that is only delayed would act twice
# Environment variables that reveal tmux to a program.
TMUX_VARIABLES = ("TMUX", "TMUX_PANE", "TERM_PROGRAM", "TERM_PROGRAM_VERSION")


class Terminal:
    """A terminal with a shell in the project directory."""

    _numbers = itertools.count()

    def __init__(self, home: Home, *, plain: bool = False) -> None:
        self.home = home
        self.socket = str(home.path / f"terminal{next(self._numbers)}")
        unset = [word for variable in TMUX_VARIABLES for word in ("-u", variable)] if plain else []
        shell = ["env", *unset, f"PS1={PROMPT} ", "bash", "--norc", "--noprofile"]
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

    def tmux(self, *args: str) -> str:
        """Run a command on this terminal's tmux server and return its output."""
        result = subprocess.run(
            ["tmux", "-u", "-S", self.socket, "-f", "/dev/null", *args],
            env=self.home.env,
            cwd=self.home.project,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert result.returncode == 0, (args, result.stderr)
        return result.stdout

    def screen(self) -> str:
        """Return the text on the screen."""
        return self.tmux("capture-pane", "-p", "-t", self.pane)

    def until(self, pattern: str) -> str:
        """Wait until the screen matches `pattern`, and return its text."""

        def condition() -> str | None:
            screen = self.screen()
            return screen if re.search(pattern, screen) else None

        return self.wait(condition, f"the screen to show {pattern!r}")

    def wait(self, condition: Callable[[], Found], what: str) -> Found:
        """Wait until `condition` returns a true value, and return it. A failure includes the screen."""
        try:
            return until(condition, what)
        except AssertionError as error:
            raise AssertionError(f"{error}; the screen:\n{self.screen()}") from None

    def press(self, *keys: str) -> None:
        """Press keys by their tmux names, such as Enter, Escape or C-c."""
        self.tmux("send-keys", "-t", self.pane, *keys)

    def press_until(self, key: str, pattern: str) -> None:
        """Press a key in a dialog, and wait until the screen matches `pattern`.

        A dialog can drop a key that arrives just after it was drawn, or after its focus has moved. So the key
        is repeated if it has no effect. `pattern` must match its immediate effect, and no later one.
        """
        for _ in range(PRESSES_MAX):
            self.press(key)
            with contextlib.suppress(AssertionError):
                until(lambda: re.search(pattern, self.screen()), pattern, REACTION_SECONDS)
                return
        self.until(pattern)

    def close_dialog(self, key: str, dialog: str) -> None:
        """Wait until the screen matches `dialog`, and press a key that closes it."""
        self.until(dialog)
        self.press_until(key, rf"\A(?![\s\S]*(?:{dialog}))")

    def type(self, text: str) -> None:
        """Paste text at the cursor.

        If the text were sent as rapid keystrokes, programs would treat a following Enter as a line break.
        """
        self.tmux("set-buffer", "--", text, ";", "paste-buffer", "-p", "-d", "-t", self.pane)

    def enter(self, line: str) -> None:
        """Type a line and press Enter once it is displayed. An immediate Enter could count as part of the
        paste.
        """
        self.type(line)
        self.until(re.escape(line[-20:]).replace(r"\ ", r"\s+"))
        self.press("Enter")

    def start(self, program: str, *args: str) -> None:
        """Start an agent from the shell and wait for its prompt. `args` is a prefix such as `tessera wake
        run`.
        """
        self.press("C-l")  # output left by an earlier agent could be mistaken for a prompt
        self.enter(shlex.join([*args, program, *self.home.start_options.get(program, ())]))
        self.until_ready(program)
        if "--standalone" in self.home.start_options.get(program, ()):
            self.until("Build · ")  # opencode 2 ignores keys until it has loaded its agents

    def until_ready(self, program: str) -> None:
        """Wait for an agent's prompt, and accept newly installed hooks or tools on the way."""
        screen = self.until("|".join([READY[program], *DIALOGS]))
        for title in filter(screen.__contains__, DIALOGS):
            self.wait(partial(self._accept, title), "the dialog to close")
            self.until(READY[program])

    def _accept(self, title: str) -> bool:
        """Try to answer a dialog. It ignores keys at first, or resets its selection, so retry this."""
        key, answer = DIALOGS[title]
        if title in (screen := self.screen()):
            self.press("Enter" if answer in screen else key)
            time.sleep(1)
            with contextlib.suppress(AssertionError):
                until(lambda: self.screen() != screen, "a reaction", 10)
        return title not in screen

    def started(self) -> list[psutil.Process]:
        """Return the running processes that the shell has started."""
        shell = psutil.Process(int(self.tmux("display-message", "-p", "-t", self.pane, "#{pane_pid}")))
        return shell.children(recursive=True)

    def leave(self) -> None:
        """Quit the agent with `/exit` and wait for the shell prompt."""
        self.enter("/exit")
        self.until(PROMPT + r"\s*$")

    def kill(self) -> None:
        """Kill the processes that the shell has started, and reset the screen."""
        for process in self.started():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        self.press("Enter")
        self.until(PROMPT)
        self.press("-l", "stty sane; reset")
        self.press("Enter")
        self.until(rf"^\s*{PROMPT}\s*$")

    def close(self) -> None:
        """Close the terminal, which sends SIGHUP to its processes."""
        subprocess.run(
            ["tmux", "-S", self.socket, "kill-server"], env=self.home.env, capture_output=True, check=False
        )
