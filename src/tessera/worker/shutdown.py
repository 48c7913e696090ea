"""The deadlines of a worker's shutdown, and the signals that start it."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from msgspec import Struct

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
APP_GRACE_SECONDS: Final = 60.0  # enough for an ordinary model call
# Counted from the end of the grace period:
SUBMIT_SECONDS: Final = 15.0  # an app's worker discards the results that the store has not accepted
EXIT_SECONDS: Final = 20.0  # it is abandoned
KILL_SECONDS: Final = 25.0  # a supervised process is killed


class Shutdown(Struct, frozen=True):
    """How a worker stops, apart from its grace period.

    Attributes:
        finish_seconds: How long handlers run undisturbed before they are asked to stop.
        is_bounded: Whether `SUBMIT_SECONDS` applies. Otherwise a result is retried while its lease lasts.
        is_supervised: Whether to ignore a repeated SIGTERM. Some platforms signal every process, and the
            supervisor forwards its own signal too.
        on_stuck: Ends the process, if it belongs to the worker. Called in another thread, with the reason.
    """

    finish_seconds: float = 0
    is_bounded: bool = False
    is_supervised: bool = False
    on_stuck: Callable[[str], None] | None = None

    @contextmanager
    def handling_signals(self, stop: Callable[..., None], grace_seconds: float) -> Iterator[None]:
        """Context manager that calls `stop` on SIGTERM or Ctrl-C, even while the event loop is blocked."""
        loop = asyncio.get_running_loop()
        received = 0
        previous = {number: signal.getsignal(number) for number in SIGNALS}

        def on_signal(arrived: int, _: object) -> None:
            nonlocal received
            if received and self.is_supervised and arrived == signal.SIGTERM:
                return
            received += 1
            stop(at_once=received > 1)
            if received > 1:  # a further signal gets the default behaviour
                for number in SIGNALS:
                    signal.signal(number, signal.SIG_DFL)
            elif self.on_stuck:  # never cancelled, because Python's exit waits for the application's threads
                timer = threading.Timer(
                    grace_seconds + EXIT_SECONDS, self.on_stuck, ["the shutdown timed out"]
                )
                timer.daemon = True
                timer.start()

        for number in SIGNALS:
            loop.add_signal_handler(number, lambda: None)  # wakes the loop if another thread gets the signal
            signal.signal(number, on_signal)
        try:
            yield
        finally:
            for number in SIGNALS:
                loop.remove_signal_handler(number)
                signal.signal(number, previous[number])
