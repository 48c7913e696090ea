"""A fake agent that leaves its prompt at random times.

It opens an editor, pager, shell, question or password prompt in its terminal, holds a draft, or works without
an input box. Any key that reaches those programs leaves a trace in its directory.
"""

from __future__ import annotations

import argparse
import os
import random
import select
import signal
import subprocess
import sys
import termios
import time
import tty
from pathlib import Path

from composer import Composer

ANSWERS = "; open('answered', 'a').write(repr(answer))"
QUESTION = "from prompt_toolkit import prompt; answer = prompt({!r})" + ANSWERS
PASSWORD = "import getpass; answer = getpass.getpass('> ')" + ANSWERS
SHELL = ["bash", "--noprofile", "--rcfile", "shellrc"]  # the rc file logs every prompt shown
OPENED = {
    "nano": ["nano", "notes.md"],  # when terminated, it saves any change in notes.md.save
    "less": ["less", "notes.md"],
    "shell": SHELL,
    "shell in script": ["script", "-q", "-c", " ".join(SHELL), "/dev/null"],
    "question": [sys.executable, "-c", QUESTION.format("Delete all build results? [Y/n] ")],
    "question above": [sys.executable, "-c", QUESTION.format("Overwrite notes.md?\n> ")],
    "password": [sys.executable, "-c", PASSWORD],
}


class Restless(Composer):
    """A composer that switches to other programs and screens at random."""

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.rng = random.Random(options.seed)
        self.cooked = termios.tcgetattr(0)

    def run(self) -> None:
        """Run until the terminal closes."""
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        tty.setraw(0)
        self.log_event(event="start", pid=os.getpid())
        while True:
            self.show()
            self.read_keys(self.rng.expovariate(1 / 4))
            scene = self.rng.choice([*OPENED, "menu", "draft", "work"])
            self.log_event(event="scene", name=scene)
            if scene in OPENED:
                self.open(OPENED[scene], self.rng.uniform(0.1, 1.5))
            elif scene == "menu":
                self.dialog = True
                self.draw()
                self.read_keys(self.rng.uniform(0.1, 1))
                self.dialog = False
            elif scene == "work":
                os.write(1, b"\x1b[H\x1b[2Jworking\r\n")
                time.sleep(self.rng.uniform(0.1, 1))
            elif not self.text:
                self.text = "half a draft"
                self.draw()
                self.read_keys(self.rng.uniform(0.1, 1))
                self.text = self.text.removeprefix("half a draft")

    def show(self) -> None:
        """Restore the terminal modes and redraw the input box."""
        os.write(1, b"\x1b[?1049l\x1b[?2004h\x1b[?25h")
        self.draw()

    def read_keys(self, seconds: float) -> None:
        """Read keys for `seconds`."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            if select.select([0], [], [], left)[0]:
                self.take(os.read(0, 65_536))

    def open(self, command: list[str], seconds: float) -> None:
        """Run another program in the terminal for at most `seconds`."""
        os.write(1, b"\x1b[?2004l\x1b[H\x1b[2J")
        termios.tcsetattr(0, termios.TCSADRAIN, self.cooked)
        program = subprocess.Popen(command)
        try:
            program.wait(seconds)
        except subprocess.TimeoutExpired:
            program.terminate()
            try:
                program.wait(0.3)
            except subprocess.TimeoutExpired:
                program.kill()
                program.wait()
        os.tcsetpgrp(0, os.getpgrp())  # a killed shell does not restore the foreground process group
        tty.setraw(0, termios.TCSADRAIN)


def main() -> None:
    """Run the agent in the given directory."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--directory", type=Path, required=True)
    options = parser.parse_args()
    os.chdir(options.directory)
    scenes = dict.fromkeys(("dialog", "hidden_cursor", "placeholder"), False)
    numbers = dict.fromkeys(("chunks", "deaf_enters", "slow_paste"), 0)
    Restless(argparse.Namespace(log="log", seed=options.seed, **scenes, **numbers)).run()


if __name__ == "__main__":
    main()
