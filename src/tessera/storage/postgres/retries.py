"""Decides whether a write operation runs again after its transaction has ended."""

from __future__ import annotations

import logging
from typing import Final

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, LOST_RACES_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.storage.jobs import AGAIN, Job, name_of
from tessera.storage.port import LostRace
from tessera.storage.postgres.connection import Lost, UnknownOutcome, translate_error
from tessera.storage.postgres.database import Database

POSTGRES_BATCH_MAX: Final = 128  # operations per transaction on PostgreSQL

log = get_logger("tessera.storage")


class Write:
    """A queued job, and the record of its attempts.

    Attributes:
        is_optimistic: Whether the job may run on cached rows.
        batch_max: The most jobs that its next transaction may have.
    """

    def __init__(self, job: Job, database: Database) -> None:
        self.job = job
        self.is_optimistic = database.hints.is_optimistic(job)
        # Unless they run as one, the later jobs of a batch would read while a deferred lock is held.
        runs_alone = not getattr(job.verb, "for_many", None) and database.hints.locks_to_defer([job])
        self.batch_max = 1 if runs_alone else POSTGRES_BATCH_MAX
        self.empty_claims = 0
        self._database = database
        self._reset()

    def retries_after_commit(self) -> bool:
        """Return True if the committed transaction only processed overdue work that precedes the job."""
        if self.job.outcome is not AGAIN:
            return False
        self.batch_max = 1
        self._reset()  # only consecutive failures count, however many transactions the job needs
        return True

    def retries_after(self, error: Exception, *, batch_size: int = 1, on_reserve: bool = False) -> bool:
        """Return True if the job should run again after `error`. Otherwise, set the job's outcome.

        Args:
            error: Why the transaction failed, or could not begin.
            batch_size: The number of jobs in the transaction, any of which may have caused the error.
            on_reserve: Whether it ran on the pool's reserve, where lock waits end early.
        """
        job = self.job
        job.overdue_processed = self._overdue_processed
        job.has_conflicted |= isinstance(error, LostRace)
        if isinstance(error, UnknownOutcome):
            job.outcome = error
            return False
        if batch_size > 1:
            # A brief wait may only have met a busy lock, for which every separate job would queue again.
            was_brief = on_reserve and isinstance(error, psycopg.errors.LockNotAvailable)
            self.batch_max = (batch_size + 1) // 2 if was_brief else 1
        if batch_size > 1 or self._is_transient(error, on_reserve):
            job.outcome = None
            return True
        job.outcome = _reported(error)
        if isinstance(error, Lost | LostRace | Unavailable):
            log.warning("operation %s failed: %s", name_of(job.verb), job.outcome)
        elif job.outcome is not error:
            level = logging.ERROR if type(job.outcome) is TesseraError else logging.WARNING
            log.log(level, "operation %s failed", name_of(job.verb), exc_info=error)
        return False

    def _reset(self) -> None:
        self._races = self._losses = 0
        self._overdue_processed = self.job.overdue_processed
        self._until = self._database.runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
        self.job.until = self._until

    def _is_transient(self, error: Exception, on_reserve: bool) -> bool:
        if isinstance(error, LostRace):
            log.debug("an operation lost a race: %s", error)
            self._races += 1
            return self._races < LOST_RACES_MAX
        has_time = self._database.runtime.elapsed_us() < self._until
        if isinstance(error, psycopg.errors.LockNotAvailable):
            return on_reserve and has_time
        if self._database.closing.is_set():
            return False
        if isinstance(error, Lost):
            self._losses += 1
            return has_time or self._losses == 1  # noticing the first loss may have taken all the time
        return isinstance(error, Unavailable) and has_time


def _reported(error: Exception) -> TesseraError:
    """Return the error that the caller of a failed operation sees."""
    if isinstance(error, TesseraError):
        return error
    if isinstance(error, LostRace):
        return Unavailable("the operation kept conflicting with other writes; try again", definite=True)
    if isinstance(error.__cause__, psycopg.errors.ReadOnlySqlTransaction):  # why the connection was closed
        return translate_error(error.__cause__)
    return translate_error(error)
