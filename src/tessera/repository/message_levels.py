"""Mark progress messages as routine, so that `tessera up` writes them to its log and not to the terminal.

A marked message is a subclass of `str`, so any other receiver prints it in full. Unmarked messages are always
shown.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Self

SLOW_SECONDS: Final = 10.0


class Detail(str):
    """A routine message. A terminal shows only its `short` form, if it has one."""

    short: str

    def __new__(cls, text: str, short: str = "") -> Self:
        detail = super().__new__(cls, text)
        detail.short = short
        return detail


class Step(Detail):
    """The start of routine work. A terminal shows it only if the work has not `ended` after `seconds`."""

    seconds: float
    ended: threading.Event


@contextmanager
def step(
    say: Callable[[str], object], text: str, short: str = "", seconds: float = SLOW_SECONDS
) -> Iterator[None]:
    """Context manager that announces the work in its block as a `Step`."""
    message = Step(text, short or text)
    message.seconds = seconds
    message.ended = threading.Event()
    say(message)
    try:
        yield
    finally:
        message.ended.set()
