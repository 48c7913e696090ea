"""Ensures that results survive a power cut and, with synchronous replication, a failover.

Transactions commit asynchronously, so that the event log's lock is never held during a disk sync. A commit is
therefore visible before it is on disk. Before returning a result that depends on such a commit, a thread
forces a sync by running an empty synchronous transaction. Threads that wait at the same time share that sync.
A version of the store that is known to be durable needs no further sync.

With synchronous replication, PostgreSQL waits indefinitely for a standby to confirm a commit. Tessera gives
up after a timeout and returns an error, but the write has already taken effect on the primary. For example, a
task would be leased to a worker that only saw an error. So after a timeout, Tessera rejects writes until a
standby responds.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import (
    CLOSING_DISK_SECONDS_MAX,
    CONNECT_SECONDS_MAX,
    DATABASE_WAIT_SECONDS_MAX,
    SILENCE_SECONDS_MAX,
    STATEMENT_SECONDS_MAX,
)
from tessera.core.loggers import get_logger
from tessera.storage.postgres.connection import ENGINE, Connection, UnknownOutcome, connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.pipeline import PendingResult, Pipeline
from tessera.storage.postgres.prepared import Prepared
from tessera.storage.postgres.rows import Opening

log = get_logger("tessera.storage")

NOT_REPLICATED = "committed, but not confirmed by the synchronous standby: retry the request"
READ_NOT_REPLICATED = "the synchronous standby has not confirmed the requested data; try again"
NO_STANDBY = "nothing was changed: no synchronous standby is confirming commits; try again"

_VERSIONS_KEPT = 32  # several, because threads confirm versions out of order
# These statements are keyed by whether the server offers the functions of its write-ahead log (WAL).
_VERSION = {True: Prepared(ENGINE["reached"]), False: Prepared(ENGINE["reached_without_wal"])}
_SYNC = {True: Prepared(ENGINE["reach_disk"]), False: Prepared(ENGINE["reach_disk_without_wal"])}


class Disk:
    """Tracks which versions of the store are known to be durable."""

    def __init__(self, dsn: Dsn, closing: threading.Event) -> None:
        self._dsn = dsn
        self._closing = closing
        self._durable: deque[str] = deque(maxlen=_VERSIONS_KEPT)
        self.is_waiting = False  # a synchronous standby failed to confirm the last commit
        self._confirms_unseen = False  # commits are confirmed although no standby is visible

    def query_version(self, pipeline: Pipeline) -> PendingResult:
        """Queue a query for the version of the store that the open transaction sees."""
        return pipeline.enqueue(_VERSION[pipeline.connection.has_wal_functions])

    def is_safe(self, version: PendingResult) -> bool:
        """Return True if `version`, which comes from `query_version`, is known to be durable."""
        reached = version.only()
        if reached.is_durable:
            self._durable.append(reached.version)
        return reached.version in self._durable

    def make_durable(self, pipeline: Pipeline, seconds: float | None = None) -> None:
        """Make all earlier commits durable, in the same round trip as any queued statements.

        Raises `UnknownOutcome` if a synchronous standby is required and none confirms within `seconds`
        (default: 10). The commits are then only on the primary's disk.
        """
        pipeline.connection.warnings.clear()
        with self.bounded(pipeline.connection, seconds):
            version = pipeline.run(_SYNC[pipeline.connection.has_wal_functions]).only().value
        if pipeline.connection.warnings:
            if not self.is_waiting:
                self.is_waiting = True
                log.warning("no synchronous standby is confirming commits; writes are suspended")
            raise UnknownOutcome(NOT_REPLICATED, definite=False)
        if self.is_waiting:
            self.is_waiting = False
            log.warning("a standby is confirming commits again")
        self._durable.append(version)

    def expects_confirmation(self, opening: Opening) -> bool:
        """Return False if commits need a synchronous standby (replica) that seems to be down.

        In that case, call `confirm()` before writing. It tests whether the standby responds, without risking
        any data.
        """
        self._confirms_unseen = self._confirms_unseen and bool(opening.unseen)
        return not (self.is_waiting or (opening.unseen and not self._confirms_unseen))

    def confirm(self, pipeline: Pipeline, seconds: float) -> None:
        """Test the synchronous standby with an empty commit, before risking a real write.

        Raises `Unavailable` if no standby confirms the commit within `seconds`.
        """
        try:
            self.make_durable(pipeline, seconds)
        except UnknownOutcome:
            raise Unavailable(NO_STANDBY, definite=True) from None
        self._confirms_unseen = True

    @contextmanager
    def bounded(self, connection: Connection, seconds: float | None = None) -> Iterator[None]:
        """Limit how long a commit in the `with` block waits for a standby (replica) to confirm it.

        The timeout is `seconds`, and is shortened while the store is closing. A commit that times out still
        succeeds, but only on the primary. Check `connection.warnings` to detect this. Writes that
        share the commit's round trip may take up to `STATEMENT_SECONDS_MAX`, unless the store is closing.
        """
        usual = connection.on_silence
        ended_at = 0.0
        patience = DATABASE_WAIT_SECONDS_MAX if seconds is None else seconds

        def on_silence(silent: float) -> None:
            nonlocal ended_at, patience
            if ended_at:
                if silent > ended_at + CONNECT_SECONDS_MAX:
                    raise psycopg.OperationalError(
                        f"the database server has not responded for {silent:.0f} s"
                    )
            elif silent >= (min(patience, CLOSING_DISK_SECONDS_MAX) if self._closing.is_set() else patience):
                is_final = self._closing.is_set() or silent >= STATEMENT_SECONDS_MAX
                if self._end_wait(connection, even_if_busy=is_final) or is_final:
                    ended_at = silent
                patience = silent + SILENCE_SECONDS_MAX
            else:
                usual(silent)

        connection.on_silence = on_silence
        try:
            yield
        finally:
            connection.on_silence = usual

    def _end_wait(self, waiting: Connection, *, even_if_busy: bool) -> bool:
        """Interrupt the connection `waiting` if its commit waits for a standby, and return True if so.

        This uses a second connection, because libpq's own way to cancel a query has no timeout.
        """
        try:
            connection, _ = connect(self._dsn)
            with connection:
                return bool(
                    connection.run("end_wait", session=waiting.session.name, even_if_busy=int(even_if_busy))
                )
        except (TesseraError, psycopg.Error) as error:
            raise psycopg.OperationalError(
                "the commit's outcome is unknown: no standby confirmed it in time, and cancelling the wait "
                "failed; check the database server and its standbys"
            ) from error
