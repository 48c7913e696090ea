"""Offer one key to the person at the terminal, while the program continues its work."""

from __future__ import annotations

import os
import select
import sys
import termios
import tty
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from tessera.cli.workers import plan_prompt

_READ_BYTES: Final = 4_096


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
            if plan_prompt.is_possible():
                self._mode = termios.tcgetattr(sys.stdin)
                tty.setcbreak(sys.stdin, termios.TCSANOW)
                termios.tcflush(sys.stdin, termios.TCIFLUSH)
        return self._mode is not None

    def poll(self) -> None:
        """Call `on_answer` with True if the key was pressed, or with False for other text. Do not wait."""
        typed = b""
        with suppress(OSError, termios.error):  # the terminal was closed
            if self._mode is not None and plan_prompt.is_possible():
                tty.setcbreak(sys.stdin, termios.TCSANOW)  # a shell resets the mode at Ctrl-Z
                if select.select([sys.stdin], [], [], 0)[0]:
                    typed = os.read(sys.stdin.fileno(), _READ_BYTES).strip()
        if typed and self.on_answer:
            self.close()
            self.on_answer(not typed.lower().strip(self._key))

    def close(self) -> None:
        """Restore the terminal, unless the shell has taken it back."""
        with suppress(OSError, termios.error):
            if self._mode is not None and plan_prompt.is_possible():
                termios.tcsetattr(sys.stdin, termios.TCSANOW, self._mode)
        self._mode = None
