"""Ensures that results survive a power cut and, with synchronous replication, a failover.

Transactions commit asynchronously, so that the event log's lock is never held during a disk sync. A commit is
therefore visible before it is on disk. Before returning a result that depends on such a commit, a thread
forces a sync by running an empty synchronous transaction. Threads that wait at the same time share that sync.

With synchronous replication, PostgreSQL waits indefinitely for a standby to confirm a commit. Tessera gives
up after a timeout and returns an error, but the write has already taken effect on the primary. For example, a
task would be leased to a worker that only saw an error. So after a timeout, Tessera rejects writes until a
standby responds.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import CLOSING_DISK_SECONDS_MAX, CONNECT_SECONDS_MAX, DATABASE_WAIT_SECONDS_MAX
from tessera.storage.postgres.connection import ENGINE, Connection, Prepared, UnknownOutcome, connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.rows import Opening, Reached
from tessera.storage.postgres.statements import PendingResult, Pipeline

log = logging.getLogger("tessera.storage")

NOT_REPLICATED = "committed, but not confirmed by the synchronous standby: retry the request"
READ_NOT_REPLICATED = "the synchronous standby has not confirmed the requested data; try again"
NO_STANDBY = "nothing was changed: no synchronous standby is confirming commits; try again"


class Disk:
    """Tracks the position up to which PostgreSQL's write-ahead log (WAL) is known to be durable."""

    def __init__(self, dsn: Dsn, closing: threading.Event) -> None:
        self._dsn = dsn
        self._closing = closing
        self._reached, self._reach = Prepared(ENGINE["reached"]), Prepared(ENGINE["reach_disk"])
        self._safe = 0  # the WAL is durable up to this position
        self._safe_version: str | None = None  # the store's version at the last durable write
        self.is_waiting = False  # a synchronous standby failed to confirm the last commit
        self._confirms_unseen = False  # commits are confirmed although no standby is visible

    def query_position(self, pipeline: Pipeline) -> PendingResult:
        """Queue a query for the current WAL position. Pass its result to `is_safe`."""
        return pipeline.enqueue(self._reached)

    def is_safe(self, wal_position: PendingResult) -> bool:
        """Return True if all data is durable up to `wal_position`, which comes from `query_position`."""
        reached = wal_position.only()
        if reached.flushed >= reached.written:
            self._is_safe_to(reached)
        return bool(reached.written <= self._safe)

    def await_durable(
        self, pipeline: Pipeline, wal_position: PendingResult, opening: Opening, seconds: float | None = None
    ) -> None:
        """Wait until the rows that a transaction has read are safely on disk.

        Commits are visible before they reach the disk, so a crash could otherwise undo a result that was
        already returned. With synchronous replication, a standby must also confirm the data. Raises
        `UnknownOutcome` if there are unconfirmed writes and no standby responds.
        """
        version = wal_position.only().version
        is_known = version is not None and version == self._safe_version
        if is_known and (opening.unseen or self.is_waiting):
            return
        try:
            self.make_durable(pipeline, seconds)
        except UnknownOutcome:
            if not is_known:
                raise

    def make_durable(self, pipeline: Pipeline, seconds: float | None = None) -> None:
        """Make all earlier commits durable, in the same round trip as any queued statements.

        Raises `UnknownOutcome` if a synchronous standby is required and none confirms within `seconds`
        (default: 10). The commits are then only on the primary's disk.
        """
        pipeline.connection.warnings.clear()
        with self.bounded(pipeline.connection, seconds):
            reached = pipeline.run(self._reach).only()
        if pipeline.connection.warnings:
            if not self.is_waiting:
                self.is_waiting = True
                log.warning("no synchronous standby is confirming commits; writes are suspended")
            raise UnknownOutcome(NOT_REPLICATED, definite=False)
        if self.is_waiting:
            self.is_waiting = False
            log.warning("a standby is confirming commits again")
        self._is_safe_to(reached)

    def _is_safe_to(self, reached: Reached) -> None:
        if reached.written >= self._safe:  # another thread may have recorded a later position
            self._safe = reached.written
            if reached.version is not None:
                self._safe_version = reached.version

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
        succeeds, but only on the primary. Check `connection.warnings` to detect this.
        """
        usual, ended_at = connection.on_silence, 0.0
        patience = DATABASE_WAIT_SECONDS_MAX if seconds is None else seconds

        def on_silence(silent: float) -> None:
            nonlocal ended_at
            if ended_at:
                if silent > ended_at + CONNECT_SECONDS_MAX:
                    raise psycopg.OperationalError(
                        f"the database server has not responded for {silent:.0f} s"
                    )
            elif silent >= (min(patience, CLOSING_DISK_SECONDS_MAX) if self._closing.is_set() else patience):
                ended_at = silent
                self._end_wait(connection)
            else:
                usual(silent)

        connection.on_silence = on_silence
        try:
            yield
        finally:
            connection.on_silence = usual

    def _end_wait(self, waiting: Connection) -> None:
        """Interrupt the connection `waiting`, whose commit is waiting for a standby (replica).

        This uses a second connection, because libpq's own way to cancel a query has no timeout.
        """
        try:
            connection, _ = connect(self._dsn)
            with connection:
                connection.run("end_wait", session=waiting.session.name)
        except (TesseraError, psycopg.Error) as error:
            raise psycopg.OperationalError(
                "the commit's outcome is unknown: no standby confirmed it in time, and cancelling the wait "
                "failed; check the database server and its standbys"
            ) from error
