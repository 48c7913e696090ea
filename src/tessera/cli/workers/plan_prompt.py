"""Ask the person at the terminal a question, such as whether to start a plan or to apply its edit.

A plan is a file that lists tasks.
"""

from __future__ import annotations

import os
import select
import sys
import termios
import tty
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple

import click

from tessera.cli.monitoring.terminal_keys import Keys
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

ANSWER_SECONDS: Final = 30
_READ_BYTES: Final = 4_096


class Answer(NamedTuple):
    """What a key does."""

    label: str
    orders: bool = False  # run the tasks one at a time, in order
    drops: bool = False  # cancel the tasks of items that were removed from the plan


START: Final = Answer("start")
QUIT: Final = Answer("quit without storing anything")


def agrees(question: str) -> bool:
    """Ask a yes/no question. Return False without a terminal."""
    return is_possible() and click.confirm(question, err=True)


def is_possible() -> bool:
    """Return True if this process has a terminal, and is not a background job, which reading would stop."""
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        return False
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:  # the terminal does not control this process
        return True


def ask(runtime: Runtime, *, can_order: bool, can_drop: bool) -> Answer:
    """Show the keys and wait for one. Earlier typing is discarded. Without an answer, return `START`."""
    answers = {"enter": START}
    if can_order:
        answers["o"] = Answer("start, and run the tasks in order, one at a time", orders=True)
    if can_drop:
        answers["d"] = Answer("start, and drop the removed items", drops=True)
    if can_order and can_drop:
        answers["b"] = Answer("start, and do both", orders=True, drops=True)
    answers["q"] = QUIT
    with suppress(EOFError, OSError, termios.error), Keys(sys.stdin.fileno()) as keys:  # a closed terminal
        for key, answer in answers.items():
            click.echo(f"  {key:<5}  {answer.label}", err=True)
        click.echo(f"Press a key. Without one, the tasks start in {ANSWER_SECONDS} s.", err=True)
        deadline_us = runtime.elapsed_us() + ANSWER_SECONDS * SECOND_US
        while (left_us := deadline_us - runtime.elapsed_us()) > 0:
            key = keys.press(left_us / SECOND_US).lower()
            if key in answers:
                return answers[key]
    return START


class KeyOffer:
    """Polls for a key. Ctrl-C, Ctrl-Z and `bg` keep working.

    Any other text withdraws the offer, so that a command typed into the wrong window cannot accept it.
    """

    def __init__(self, key: str) -> None:
        self._key = key.encode()
        self._mode: list[Any] | None = None  # of the terminal before the offer
        self.on_answer: Callable[[bool], None] | None = None  # of the latest offer

    def open(self, on_answer: Callable[[bool], None]) -> bool:
        """Start to listen, and discard earlier typing. Return False if there is no terminal."""
        self.close()
        self.on_answer = on_answer
        with suppress(OSError, termios.error):
            if is_possible():
                self._mode = termios.tcgetattr(sys.stdin)
                tty.setcbreak(sys.stdin, termios.TCSANOW)
                termios.tcflush(sys.stdin, termios.TCIFLUSH)
        return self._mode is not None

    def poll(self) -> None:
        """Call `on_answer` with True if the key was pressed, or with False for other text. Do not wait."""
        typed = b""
        with suppress(OSError, termios.error):  # the terminal was closed
            if self._mode is not None and is_possible():
                tty.setcbreak(sys.stdin, termios.TCSANOW)  # a shell resets the mode at Ctrl-Z
                if select.select([sys.stdin], [], [], 0)[0]:
                    typed = os.read(sys.stdin.fileno(), _READ_BYTES).strip()
        if typed and self.on_answer:
            self.close()
            is_only_key = not typed.lower().strip(self._key)  # possibly pressed several times
            self.on_answer(is_only_key)

    def close(self) -> None:
        """Restore the terminal, unless the shell has taken it back."""
        with suppress(OSError, termios.error):
            if self._mode is not None and is_possible():
                termios.tcsetattr(sys.stdin, termios.TCSANOW, self._mode)
        self._mode = None
