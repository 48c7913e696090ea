"""Read single key presses from a terminal."""

from __future__ import annotations

import os
import re
import select
import termios
import tty
from typing import Final

_KEY: Final = re.compile(r"\x1b(?:\[[\d;]*[A-Za-z~]|O[A-Za-z])|.", re.DOTALL)
_NAMES: Final = {
    "\x1b[A": "up", "\x1bOA": "up", "k": "up", "\x1b[B": "down", "\x1bOB": "down", "j": "down",
    "\x1b[5~": "page up", "\x1b[6~": "page down", " ": "page down", "\r": "enter", "\n": "enter",
    "\x1b": "back", "\x7f": "back", "\x1b[D": "back", "\x1bOD": "back",
}  # fmt: skip
_PASTED: Final = 4  # this many distinct characters in one read are pasted text, and are ignored
_READ_BYTES: Final = 4_096


class Keys:
    """A context manager that reads key presses without echoing them or waiting for Enter.

    Ctrl-C still interrupts the program.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._before = termios.tcgetattr(descriptor)
        self._pressed: list[str] = []

    def __enter__(self) -> Keys:
        tty.setcbreak(self._descriptor)
        mode = termios.tcgetattr(self._descriptor)
        mode[tty.CC][termios.VSUSP] = b"\0"  # Ctrl-Z would leave the shell in this terminal mode
        termios.tcsetattr(self._descriptor, termios.TCSANOW, mode)
        return self

    def __exit__(self, *_: object) -> None:
        termios.tcsetattr(self._descriptor, termios.TCSAFLUSH, self._before)

    @property
    def has_more(self) -> bool:
        """True if key presses have been read from the terminal but not yet returned by `press`."""
        return bool(self._pressed)

    def press(self, seconds: float) -> str:
        """Wait up to `seconds` for a key press, and return the key's character or its name, such as `up`.

        On timeout, return an empty string.
        """
        if not self._pressed and select.select([self._descriptor], [], [], seconds)[0]:
            data = os.read(self._descriptor, _READ_BYTES)
            if not data:
                raise EOFError("the terminal was closed")
            keys = _KEY.findall(data.decode(errors="replace"))
            self._pressed = [] if len(set(keys)) >= _PASTED else keys
        key = self._pressed.pop(0) if self._pressed else ""
        return _NAMES.get(key, key)
