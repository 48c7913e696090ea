"""Starts the delivery of the tasks that applications have committed, whenever a transaction sees any.

Why: docs/decisions/postgres.md#applications-enqueue-through-an-inbox
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from tessera.core.errors import Unavailable
from tessera.storage.jobs import Job
from tessera.storage.port import Verb

DELIVERY_WAIT_SECONDS_MAX: Final = 5


class Undelivered(Exception):
    """An operation must return its connection, wait for a delivery and start again."""

    def __init__(self, ended: threading.Event) -> None:
        super().__init__("the inbox has undelivered tasks")
        self._ended = ended

    def wait(self) -> None:
        """Wait for the delivery. One that is slow or fails must not stop other work."""
        self._ended.wait(DELIVERY_WAIT_SECONDS_MAX)


class Inbox:
    """Runs `deliver` in separate transactions, once an engine has set `add_job`."""

    def __init__(self, deliver: Verb) -> None:
        self.add_job: Callable[[Job], None] | None = None
        self._deliver = deliver
        self._running: set[threading.Event] = set()

    def deliver(self, last: int | None, *, must_wait: bool) -> None:
        """Start to deliver any rows up to the number `last`. With `must_wait`, then raise `Undelivered`."""
        if last is None or self.add_job is None or (self._running and not must_wait):
            return
        ended = threading.Event()

        def end(outcome: object) -> None:
            self._running.remove(ended)
            ended.set()

        self._running.add(ended)
        try:
            self.add_job(Job(self._deliver, (last,), end))
        except Unavailable as closed:
            end(closed)
        if must_wait:
            raise Undelivered(ended)
