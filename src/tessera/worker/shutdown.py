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


def hang_up() -> tuple[signal.Signals, ...]:
    """Return the signal of a closed terminal, unless `nohup` ignores it or the application handles it."""
    return (signal.SIGHUP,) if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL else ()


class Shutdown(Struct, frozen=True):
    """How a worker stops, apart from its grace period.

    Attributes:
        finish_seconds: How long handlers run undisturbed before they are asked to stop.
        is_bounded: Whether `SUBMIT_SECONDS` applies. Otherwise a result is retried while its lease lasts.
        is_supervised: Whether to ignore a repeated SIGTERM. Some platforms signal every process, and the
            supervisor forwards its own signal too.
        on_stuck: Ends the process, if it belongs to the worker. Called in another thread, with the reason.
        ends_with_terminal: Whether SIGHUP stops the worker too. An application may use it for other things.
        signals: The signals that have arrived.
    """

    finish_seconds: float = 0
    is_bounded: bool = False
    is_supervised: bool = False
    on_stuck: Callable[[str], None] | None = None
    ends_with_terminal: bool = False
    signals: list[int] = []

    @contextmanager
    def handling_signals(self, stop: Callable[..., None], grace_seconds: float) -> Iterator[None]:
        """Context manager that calls `stop` on a signal to stop, even while the event loop is blocked."""
        loop = asyncio.get_running_loop()
        received = self.signals
        received.clear()
        numbers = (*SIGNALS, *(hang_up() if self.ends_with_terminal else ()))
        previous = {number: signal.getsignal(number) for number in numbers}

        def on_signal(arrived: int, _: object) -> None:
            may_repeat = arrived == signal.SIGHUP or (self.is_supervised and arrived == signal.SIGTERM)
            if received and may_repeat:
                return
            received.append(arrived)
            stop(at_once=len(received) > 1)
            if len(received) > 1:  # a further signal gets the default behaviour
                for number in SIGNALS:
                    signal.signal(number, signal.SIG_DFL)
            elif self.on_stuck:  # never cancelled, because Python's exit waits for the application's threads
                timer = threading.Timer(
                    grace_seconds + EXIT_SECONDS, self.on_stuck, ["the shutdown timed out"]
                )
                timer.daemon = True
                timer.start()

        for number in numbers:
            loop.add_signal_handler(number, lambda: None)  # wakes the loop if another thread gets the signal
            signal.signal(number, on_signal)
        try:
            yield
        finally:
            for number in numbers:
                loop.remove_signal_handler(number)
                signal.signal(number, previous[number])
