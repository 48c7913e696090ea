"""Receives notifications of other processes' commits through PostgreSQL's LISTEN.

The listener also terminates the transactions of frozen Tessera processes, to free their locks.

Why: docs/decisions/postgres.md#frozen-nodes-are-disconnected
"""

from __future__ import annotations

import logging
import os
import selectors
import threading
from collections.abc import Callable

import psycopg

from tessera.core.errors import TesseraError
from tessera.core.limits import IDLE_WRITE_SECONDS_MAX, LISTEN_SECONDS, POOLED_POLL_SECONDS, SECOND_US
from tessera.storage.port import CommitSummary
from tessera.storage.postgres.connection import Connection, connect
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.notifications import EVERYTHING, decoded
from tessera.storage.postgres.statements import Pipeline

log = logging.getLogger("tessera.storage")


class Listener:
    """A thread that passes commit notifications to a callback.

    If it may have missed a notification, it passes `EVERYTHING`, which means that any data may have changed.
    It also passes `EVERYTHING` after a few seconds without notifications. Behind a connection pooler, which
    delivers no notifications, it polls the event log instead.
    """

    def __init__(self, database: Database, callback: Callable[[CommitSummary], None]) -> None:
        self._database = database
        self._callback = callback
        self._next_check = self._report_at = self._log_end = 0
        self._ends, self._end = os.pipe()
        self._thread = threading.Thread(target=self._listen_forever, name="tessera-listen", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop the thread and close its connection."""
        os.write(self._end, b"\0")
        self._thread.join()
        os.close(self._end)
        os.close(self._ends)

    def _listen_forever(self) -> None:
        outage_logged = False  # log each outage only once
        while not self._ended(0):
            try:
                connection, _ = connect(self._database.dsn)
                with connection:
                    if not connection.is_pooled:
                        # For notifications that a query reads from the socket.
                        connection.add_notify_handler(lambda notice: self._deliver(notice.payload))
                        connection.execute(f"listen {self._database.channel}")
                    connection.run("sweep_marks")
                    log.info("listening again" if outage_logged else "listening")
                    outage_logged = False
                    self._callback(EVERYTHING)
                    while self._poll(connection) if connection.is_pooled else self._wait(connection):
                        self._check_stalled(connection)
                        if connection.became_read_only:
                            raise psycopg.OperationalError(
                                "the server no longer accepts writes, possibly after a failover"
                            )
            except Exception as error:
                if not outage_logged:
                    outage_logged = True
                    reason = " ".join(str(error).split()) or type(error).__name__
                    expected = isinstance(error, psycopg.Error | TesseraError)
                    log.warning(
                        "not listening: %s", self._database.dsn.cleaned(reason), exc_info=not expected
                    )
                self._callback(EVERYTHING)
                if self._ended(1):
                    return

    def _wait(self, connection: Connection) -> bool:
        """Wait for notifications and pass them on. Return False when the listener is closing."""
        ready = _readable([connection.fileno(), self._ends], LISTEN_SECONDS)
        if self._ends in ready:
            return False
        if not ready:
            self._callback(EVERYTHING)
            return True
        connection.pgconn.consume_input()
        while notice := connection.pgconn.notifies():
            self._deliver(notice.extra.decode())
        return True

    def _deliver(self, payload: str) -> None:
        if (news := decoded(payload, self._database.node)) is not None:
            self._callback(news)

    def _poll(self, connection: Connection) -> bool:
        """Report any new events, then pause. Return False when the listener is closing."""
        before, self._log_end = (
            self._log_end,
            Pipeline(connection).run(self._database.prepared["log_end"]).only().value,
        )
        connection.pgconn.exit_pipeline_mode()
        if self._log_end != before or self._database.runtime.elapsed_us() >= self._report_at:
            self._report_at = self._database.runtime.elapsed_us() + LISTEN_SECONDS * SECOND_US
            self._callback(EVERYTHING)
        return not self._ended(POOLED_POLL_SECONDS)

    def _check_stalled(self, connection: Connection) -> None:
        """Every few seconds, terminate other nodes' stalled transactions. This also tests the connection."""
        now = self._database.runtime.elapsed_us()
        if now < self._next_check:
            return
        self._next_check = now + LISTEN_SECONDS * SECOND_US
        if ended := connection.run("end_silent", seconds=IDLE_WRITE_SECONDS_MAX):
            log.warning("terminated %d transactions of unresponsive nodes", ended)

    def _ended(self, seconds: float) -> bool:
        return bool(_readable([self._ends], seconds))


def _readable(files: list[int], seconds: float) -> set[int]:
    """Wait until any of the file descriptors is readable, and return the readable ones.

    Unlike `select`, this supports descriptor numbers above 1023.
    """
    with selectors.DefaultSelector() as selector:
        for file in files:
            selector.register(file, selectors.EVENT_READ)
        return {key.fd for key, _ in selector.select(seconds)}
