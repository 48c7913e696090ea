"""Receives notifications of other processes' commits through PostgreSQL's LISTEN.

The listener also terminates the transactions of frozen Tessera processes, to free their locks.

Why: docs/decisions/postgres.md#frozen-nodes-are-disconnected
"""

from __future__ import annotations

import os
import selectors
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import psycopg
from msgspec.structs import replace

from tessera.core.errors import TesseraError
from tessera.core.limits import IDLE_WRITE_SECONDS_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.storage.port import CommitSummary
from tessera.storage.postgres.connection import ENGINE
from tessera.storage.postgres.notifications import EVERYTHING, decoded
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.pool import STALL_SECONDS, Busy, Loan, Pool, Use
from tessera.storage.postgres.prepared import Prepared

POOLED_POLL_SECONDS: Final = 0.25  # how often a process behind a connection pooler polls for new events
LISTEN_SECONDS: Final = 5  # how often waiters poll when the database sends no notification

log = get_logger("tessera.storage")


class Listener:
    """A thread that passes commit notifications to a callback.

    If it may have missed a notification, it passes `EVERYTHING`, which means that any data may have changed.
    It also passes `EVERYTHING` after a few seconds without notifications. It polls the event log instead
    while the pool cannot spare a connection, and behind a connection pooler, which delivers no notifications.
    """

    def __init__(self, pool: Pool, callback: Callable[[CommitSummary], None]) -> None:
        self._pool = pool
        self._database = pool.database
        self._has_started = self._has_failed = False
        self.is_subscribed = False
        self._callback = callback
        self._next_check = self._report_at = self._log_end = 0
        self._stop_reader, self._stop_writer = os.pipe()
        self._thread = threading.Thread(target=self._listen_forever, name="tessera-listen", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop the thread and return its connection."""
        os.write(self._stop_writer, b"\0")
        self._thread.join()
        os.close(self._stop_writer)
        os.close(self._stop_reader)

    def _listen_forever(self) -> None:
        while not self._wait_for_stop(0):
            try:
                if not self._database.is_pooled:
                    with suppress(Busy), self._pool.borrow(Use.LISTEN, POOLED_POLL_SECONDS) as loan:
                        self._listen(loan)
                        continue
                with suppress(Busy), self._pool.borrow(Use.WRITE, POOLED_POLL_SECONDS) as loan:
                    self._poll(loan.pipeline)
                self._report_if_quiet()
                if self._database.is_pooled:  # otherwise, waiting for a connection to listen on is the pause
                    self._wait_for_stop(POOLED_POLL_SECONDS)
            except Exception as error:
                if self._has_started or not self._has_failed:  # log each outage only once
                    reason = " ".join(str(error).split()) or type(error).__name__
                    expected = isinstance(error, psycopg.Error | TesseraError)
                    log.warning(
                        "not listening: %s", self._database.dsn.cleaned(reason), exc_info=not expected
                    )
                self._has_started = False
                self._has_failed = True
                self._report(EVERYTHING)
                self._wait_for_stop(1)

    def _listen(self, loan: Loan) -> None:
        """Pass on notifications until the listener closes or the pool needs the connection."""
        pipeline = loan.pipeline
        pgconn = pipeline.connection.pgconn
        try:
            pipeline.run(self._subscription("listen"))
            self.is_subscribed = True
            self._maintain(pipeline)
            self._report(EVERYTHING)
            while not self._pool.wants_back(loan):
                self._maintain(pipeline)
                pgconn.consume_input()
                while notice := pgconn.notifies():
                    self._report(decoded(notice.extra.decode(), self._database.node))
                self._report_if_quiet()
                if self._stop_reader in _readable([pgconn.socket, self._stop_reader], STALL_SECONDS):
                    return
            pipeline.run(self._subscription("unlisten"))
        except BaseException:
            pipeline.connection.close()  # a subscription that is never read would fill the server's queue
            raise
        finally:
            self.is_subscribed = False

    def _subscription(self, name: str) -> Prepared:
        """Return `listen` or `unlisten` for the store's channel, which cannot be a parameter."""
        statement = ENGINE[name]
        return Prepared(replace(statement, text=statement.text.replace("tessera", self._database.channel)))

    def _poll(self, pipeline: Pipeline) -> None:
        """Report if there are new events, and deliver the tasks that applications have committed."""
        self._maintain(pipeline)
        inbox_end = pipeline.enqueue(self._database.prepared["inbox_end"])
        log_end = pipeline.run(self._database.prepared["log_end"]).only().value
        self._database.inbox.deliver(inbox_end.only().value, must_wait=False)
        if log_end != self._log_end:
            self._log_end = log_end
            self._report(EVERYTHING)

    def _report(self, summary: CommitSummary | None) -> None:
        self._report_at = self._database.runtime.elapsed_us() + LISTEN_SECONDS * SECOND_US
        if summary is not None:
            self._callback(summary)

    def _report_if_quiet(self) -> None:
        if self._database.runtime.elapsed_us() >= self._report_at:
            self._report(EVERYTHING)

    def _maintain(self, pipeline: Pipeline) -> None:
        """Clean up after crashed and stalled processes, when that is due. This also tests the connection."""
        prepared = self._database.prepared
        if not self._has_started:
            pipeline.run(prepared["sweep_marks"])
            log.info("listening again" if self._has_failed else "listening")
            self._has_started = True
        now = self._database.runtime.elapsed_us()
        if now < self._next_check:
            return
        self._next_check = now + LISTEN_SECONDS * SECOND_US
        if ended := pipeline.run(prepared["end_silent"], (IDLE_WRITE_SECONDS_MAX,)).only().value:
            log.warning("terminated %d transactions of unresponsive nodes", ended)

    def _wait_for_stop(self, seconds: float) -> bool:
        """Wait up to `seconds`, and return True if `close` has been called."""
        return bool(_readable([self._stop_reader], seconds))


def _readable(files: list[int], seconds: float) -> set[int]:
    """Wait until any of the file descriptors is readable, and return the readable ones.

    Unlike `select`, this supports descriptor numbers above 1023.
    """
    with selectors.DefaultSelector() as selector:
        for file in files:
            selector.register(file, selectors.EVENT_READ)
        return {key.fd for key, _ in selector.select(seconds)}
