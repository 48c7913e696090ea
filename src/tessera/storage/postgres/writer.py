"""Runs write transactions on one PostgreSQL connection.

A transaction takes its locks before it reads the clock. Tasks named in requests are locked together with
`begin`. Other rows are locked when an operation reads them, and the operation then restarts.

Writes are sent with the next round trip and checked together. If one changed no row, it lost a race and the
transaction rolls back. Counts, the commit marker and events are written last, so that contended locks are
held only briefly.

Why: docs/decisions/postgres.md#a-verb-decides-only-by-rows-that-it-has-locked
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus

from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.core.limits import IDLE_VERB_SECONDS_MAX, RELOCKS_MAX, SECOND_US, SETTLES_PER_TURN_MAX
from tessera.core.states import STATES
from tessera.storage.hints import Locks, Read
from tessera.storage.pending import Pending
from tessera.storage.port import LostRace, Overdue
from tessera.storage.postgres.array_parameters import arrays_of
from tessera.storage.postgres.batching import Batching
from tessera.storage.postgres.commit_status import committed
from tessera.storage.postgres.connection import Lost, conflict_of, is_lost
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.missing_locks import MissingLocks
from tessera.storage.postgres.notifications import encoded
from tessera.storage.postgres.rows import Opening
from tessera.storage.postgres.statements import Asked, Link
from tessera.storage.postgres.transaction import PostgresTransaction
from tessera.storage.verb_jobs import AGAIN, Backlog, Job, name_of, run_grouped

log = logging.getLogger("tessera.storage")


class Writer(Batching):
    """A connection that runs write transactions. Not thread-safe."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self.runtime = database.runtime
        self.gathered = Pending()
        self._name = ""  # identifies this connection in commit markers
        self._number = 0  # the number of the last commit marker
        self._generation = -1
        self._opening = Opening(0, 0, 0, 0)  # read at the start of the open transaction
        self._transaction = PostgresTransaction(self, self.gathered)

    def run(self, jobs: list[Job]) -> None:
        """Run jobs in one transaction and set their outcomes, which are durable on return.

        Raises `LostRace` or `Lost` if nothing was committed and the jobs can be retried, and `UnknownOutcome`
        if the commit may have succeeded.
        """
        try:
            self._carry_out(jobs)
            if self._has_written() and not self.database.disk.expects(self._opening):
                if self._undo():
                    raise Lost
                self.database.disk.confirm(self._linked(), self._patience(jobs))
                self._carry_out(jobs)
            self._commit()
        except BaseException as error:
            lost = self._undo()
            if lost:
                raise Lost from error
            if isinstance(error, psycopg.errors.LockNotAvailable) and self._end_silent():
                raise LostRace("silence") from error
            if isinstance(error, psycopg.Error):
                raise conflict_of(error) from error
            raise
        self.database.counted.committed(len(jobs))
        for call in self.gathered.to_call():
            try:
                call()
            except Exception:  # already committed, so this must not cause a retry
                log.exception("an after-commit callback failed")

    def connect(self) -> None:
        """Connect if necessary. Raises `Unavailable` on failure."""
        if self.link is None:
            connection, session = self.database.connect()
            self.link = Link(connection)
            self._name, self._number, self._generation = session.name, 0, -1

    def close(self) -> None:
        """Remove this connection's commit markers and close it."""
        link, self.link = self.link, None
        if link is not None:
            try:
                if self._number and not link.connection.closed and not self.database.disk.is_waiting:
                    link.run(self.prepared("remove_marks"), (self._name,))
            except psycopg.Error:
                log.debug("could not remove a commit marker", exc_info=True)
            link.connection.close()

    def _carry_out(self, jobs: list[Job]) -> None:
        """Begin a transaction and run the jobs in it, without committing."""
        self._begin(jobs)
        run_grouped(jobs, self._settling)

    def _has_written(self) -> bool:
        return self.wrote or bool(self.gathered.events)

    def _linked(self) -> Link:
        """Return the connection, or raise `OperationalError` if it was lost."""
        if self.link is None:
            raise psycopg.OperationalError("the connection was lost")
        return self.link

    def _begin(self, jobs: list[Job]) -> None:
        """Begin a transaction, take the declared locks, read the clock and prefetch, in one round trip."""
        self.connect()
        self.ask(self.prepared("begin"))
        hints, locks = self.database.hints, Locks()
        for job in jobs:
            for add_locks in hints.locks if job.args else ():
                add_locks(locks, name_of(job.verb), job.args[-1])
        locking = []
        if locks.requeues:
            self._ask("lock_requeues")
        if locks.claim_keys:
            self._ask("lock_claim_keys", keys=json_text(sorted(locks.claim_keys)))
        if locks.families:
            locking.append(self._ask("lock_families", task_ids=json_text(sorted(locks.families))))
        if locks.tasks:
            locking.append(self._lock_tasks(sorted(locks.tasks), locks.ending, []))
        self._read_clock(locking, reads=list(hints.reads_of_jobs(self, jobs)))

    def _patience(self, jobs: list[Job]) -> float:
        """Return the seconds until the earliest of the jobs' deadlines."""
        now = self.runtime.elapsed_us()
        until = min((job.until for job in jobs if job.until is not None), default=now)
        return max(0, until - now) / SECOND_US

    def _relock(self, missing: MissingLocks) -> None:
        """Take the missing locks in one round trip, in the same order on every node, and reread the clock."""
        self.seen.clear()
        locking = []
        if missing.serials:
            locking.append(self._lock_tasks([], set(), sorted(missing.serials)))
        for key in sorted(missing.statements, key=str):
            self.ask(missing.statements[key], key[1])
        self.locks.update(missing.statements)
        self._read_clock(locking, missing.not_before)

    def _lock_tasks(self, task_ids: list[str], ending: set[str], serials: list[int]) -> Asked:
        named = arrays_of([(task_id, task_id in ending) for task_id in task_ids] or [(None, None)])
        return self._ask("lock_tasks", task_ids=named[0], ending=named[1], serials=json_text(serials))

    def _ask(self, name: str, **params: object) -> Asked:
        statement = self.prepared(name)
        return self.ask(statement, statement.bind(params))

    def _read_clock(self, locking: Sequence[Asked], not_before: int = 0, reads: Sequence[Read] = ()) -> None:
        """Read the clock after the queued locks are taken, and prefetch `reads` in the same round trip."""
        asked = self._ask("opening", scripted=self.database.clock.scripted())
        prefetched = [(read, self.ask(self.prepared(read.name), read.values)) for read in reads]
        self.flush()
        for read, result in prefetched:
            self.see(read, result.rows)
        for one in locking:
            self.locked.update(row.value for row in one.rows)
        self._opening = opening = asked.only()
        self.now = self.database.clock.instant(opening.now, max(opening.last, not_before))
        if opening.generation != self._generation:
            self._generation = opening.generation
            self.memory.clear()

    def _settling(self, job: Job, verb: Callable[..., Any], args: tuple[Any, ...]) -> Any:
        """Run an operation, first processing any overdue work that it reports."""
        tx = self._transaction
        backlog, job.backlog = job.backlog, None
        tx.passed_over = set() if backlog is None else backlog.passed_over
        for _ in range(SETTLES_PER_TURN_MAX):
            if backlog is None or not backlog.steps:
                try:
                    return self._locking(job, lambda: verb(tx, self.runtime, *args))
                except Overdue as overdue:
                    assert not tx.wrote, "an operation must not raise Overdue after its first write"
                    backlog = Backlog(overdue)
                except TesseraError as refusal:
                    assert not tx.wrote, "an operation must not raise an error after its first write"
                    return refusal
            job.settled += self._locking(job, partial(backlog.steps.popleft(), tx, self.runtime))
        assert backlog is not None
        job.backlog, backlog.passed_over = backlog, tx.passed_over
        return AGAIN

    def _locking(self, job: Job, step: Callable[[], Any]) -> Any:
        """Run an operation or an overdue step until it reads only locked rows.

        Three runs are enough for any number of rows. More are needed only if other transactions change which
        rows it reads.
        """
        tx = self._transaction
        for run in range(RELOCKS_MAX):
            tx.renew(job.settled)
            self.missing = missing = MissingLocks(stop_early=run == 0)
            try:
                outcome = step()
                if not missing:
                    return outcome
            except psycopg.Error:
                raise
            except Exception:
                # Unlocked rows may be inconsistent with each other, so an error based on them is discarded.
                if not missing:
                    raise
            assert not tx.wrote, "an operation must not read unlocked rows after its first write"
            self._relock(missing)
        raise LostRace("locks")

    def _commit(self) -> None:
        """Write the counts and commit marker, check all writes, append the events and commit."""
        events = self.gathered.events
        wrote = self._has_written()
        if wrote:
            news = self.gathered.news(self._queue_name)
            self._finish_writes()
        self.runtime.reach("commit.before")
        if wrote:
            if events:
                self.ask(self.prepared("lock_log"))
                self.ask(self.prepared("append_event"), arrays_of(events))
            if (text := encoded(news, self.database.node)) is not None:
                self.ask(self.prepared("tell"), (text,))
            if self.database.watch is not None:
                self.gathered.after.append(partial(self.database.watch, news))
        self._end(wrote)
        self.gathered.committed()
        self.runtime.reach("commit.written")
        self._clear()

    def _queue_name(self, queue: int) -> str:
        name: str = self.one("queue_numbered", {"queue": queue}).name
        return name

    def _finish_writes(self) -> None:
        for queue, changes in sorted(self.gathered.counts.items()):
            if any(changes):
                self._ask("change_counts", queue=queue, **dict(zip(STATES, changes, strict=True)))
        if self.memory_is_void:
            self.ask(self.prepared("bump_generation"))
        if not self.gathered.events:
            self._ask("keep_instant", at=self.now)
        self._number += 1
        self._ask("leave_mark", writer=self._name, number=self._number, at=self.now)
        if self.writes:
            self.flush()
        for write in self.writes:
            if write.changed == 0:
                raise LostRace(write.statement.name)

    def _end(self, wrote: bool) -> None:
        """Commit, and wait until everything that the transaction read or wrote is durable."""
        assert self.link is not None
        disk = self.database.disk
        looked = None if wrote else disk.look(self.link)
        self.ask(self.prepared("commit"))
        try:
            if looked is not None:
                self.flush()
            if looked is None or not disk.is_safe(looked):
                since = self.runtime.elapsed_us()
                if looked is None:
                    disk.secure(self.link)
                else:
                    disk.await_seen(self.link, looked, self._opening)
                self.database.counted.synced(self.runtime.elapsed_us() - since)
        except psycopg.Error as error:
            if not (wrote and is_lost(self.link.connection, error)):
                raise
            self._drop()
            if not committed(self.database, self._name, self._number):
                raise LostRace("commit") from error

    def _undo(self) -> bool:
        """Roll back the open transaction and clear the caches. Return True if the connection was lost."""
        self._clear()
        self.memory.clear()
        link = self.link
        if link is None:
            return False
        try:
            link.forget()
            if link.connection.info.transaction_status not in (
                TransactionStatus.IDLE,
                TransactionStatus.UNKNOWN,
            ):
                link.run(self.prepared("rollback"))
        except psycopg.Error as error:
            if not is_lost(link.connection, error):
                log.warning("could not roll back a transaction", exc_info=True)
            self._drop()
            return True
        if link.connection.closed:
            self._drop()
            return True
        return False

    def _end_silent(self) -> bool:
        """Terminate the transactions of stalled processes. Return True if there were any.

        Service nodes do this periodically, but a store may be used only through the library.
        """
        assert self.link is not None
        try:
            ended = self.link.run(self.prepared("end_silent"), (IDLE_VERB_SECONDS_MAX,)).only().value
        except psycopg.Error:
            self._drop()
            return False
        if ended:
            log.warning("terminated %d transactions of unresponsive processes", ended)
        return bool(ended)

    def _drop(self) -> None:
        link, self.link = self.link, None
        if link is not None:
            link.connection.close()

    def _clear(self) -> None:
        for learned in (self.gathered, self.locked, self.locks, self.seen, self.writes):
            learned.clear()
        self.memory_is_void = self.wrote = False
