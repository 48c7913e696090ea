"""Ask the person at the terminal whether and how to start a plan."""

from __future__ import annotations

import os
import sys
import termios
from contextlib import suppress
from typing import Final, NamedTuple

import click

from tessera.cli.monitoring.terminal_keys import Keys
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

ANSWER_SECONDS: Final = 30


class Answer(NamedTuple):
    """What a key does."""

    label: str
    orders: bool = False
    drops: bool = False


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
