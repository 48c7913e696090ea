"""Runs write operations on D1 with optimistic concurrency: read first, then send all writes in one batch.

The batch starts by writing a commit marker, a row that holds the batch's number. If the response is lost, the
marker shows whether the batch committed. Before each operation's writes, guard statements check that the rows
the operation read are unchanged. A changed row aborts the batch, and the operations are retried.

A *job* is a queued operation, and the last of its `args` is its request. *Overdue* work is expired leases and
due retries, which may have to be committed first. The job's outcome is `AGAIN` until it has run itself.

Why: docs/decisions/d1.md#optimistic-transactions
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import LOST_RACES_MAX, OVERDUE_BATCH_MAX, OVERDUE_ROUNDS_MAX
from tessera.core.loggers import get_logger
from tessera.core.states import STATES
from tessera.storage.d1 import guards
from tessera.storage.d1.database import CONFLICT_PAUSE_SECONDS_MAX, Database
from tessera.storage.d1.reads import Reads
from tessera.storage.d1.statements import (
    BoundStatement,
    SqlExpression,
    as_rows,
    bind_named,
    for_one_row,
    json_sized_chunks,
)
from tessera.storage.d1.transaction import D1Transaction, OperationLog, Write
from tessera.storage.d1.worker import NoResponse, Rejected, TooLarge, Unreachable
from tessera.storage.hints import Read
from tessera.storage.jobs import AGAIN, Backlog, Job, grouped, name_of, run_grouped
from tessera.storage.port import LostRace, Overdue
from tessera.storage.transactions import Pending

log = get_logger("tessera.storage")
_TRIES_TOGETHER: Final = 3  # attempts at a shared batch, whose operations may conflict with each other


class Writer:
    """Runs write operations for one thread."""

    def __init__(self, database: Database, name: str) -> None:
        self._database = database
        self._runtime = database.runtime
        self._name = f"{database.node}.{name}"  # identifies this writer in commit markers
        self._number = 0  # the number of the last batch
        self._pending = Pending()
        self._logs: list[OperationLog] = []
        self._processes_overdue = False  # this batch processes overdue work
        self._reads = Reads(database)
        self._overdue_max: int | None = None  # set while a full page of overdue tasks is too large to write

    def run(self, jobs: list[Job]) -> None:
        """Run queued operations and set each job's outcome. Returns once the outcomes are durable."""
        if len(jobs) > 1 and self._run_together(jobs):
            return
        for _, similar in grouped(jobs):
            if len(similar) == 1 or not self._run_together(similar):
                for job in similar:
                    self._run_alone(job)

    def _run_together(self, jobs: list[Job]) -> bool:
        """Try to run jobs in a shared batch. Return True if every job now has an outcome.

        If this returns False, it leaves only the unfinished jobs in the `jobs` list. Those jobs have changed
        nothing in the database.
        """
        unfinished = jobs
        to_prefetch = list[Read]()
        backoff = self._database.backoff()
        for _ in range(_TRIES_TOGETHER):
            try:
                while unfinished:
                    self._attempt(unfinished, to_prefetch)
                    unfinished = [job for job in unfinished if job.outcome is AGAIN]
                    to_prefetch = []
            except (LostRace, NoResponse) as race:
                log.debug("operations lost a race: %s", race)
                to_prefetch = self._reads.used_reads
                backoff.wait(CONFLICT_PAUSE_SECONDS_MAX)
            except TesseraError as rejection:  # a database error whose retries are used up
                for job in unfinished:
                    job.outcome = rejection
                return True
            except Exception:
                log.debug("a shared batch failed", exc_info=True)
                break
            else:
                return True
        jobs[:] = unfinished
        return False

    def _run_alone(self, job: Job) -> None:
        """Run one job until it has an outcome.

        If the job needs several transactions, the retry limits apply to each transaction separately.
        """
        try:
            job.outcome = AGAIN
            while job.outcome is AGAIN:
                self._commit_next(job)
        except TesseraError as rejection:
            job.outcome = rejection
        except Exception as error:
            log.exception("operation %s failed", name_of(job.verb))
            job.outcome = TesseraError(f"the operation failed: {type(error).__name__}")
        finally:
            self._overdue_max = None

    def _commit_next(self, job: Job) -> None:
        """Run and commit the next transaction of a queued operation, retrying after conflicts and outages.

        An operation can need several transactions, for example to expire old leases before its own writes.
        `job.outcome` is `AGAIN` until the last one.
        """
        backoff = self._database.backoff()
        conflicts = Conflicts()
        to_prefetch = list[Read]()
        while True:
            try:
                return self._attempt([job], to_prefetch)
            except TooLarge as error:
                self._shrink(job, error)
                to_prefetch = []
            except (Unreachable, NoResponse) as error:
                self._database.wait_or_raise(backoff, error)
                to_prefetch = self._reads.used_reads
            except LostRace as race:
                log.debug("an operation lost a race: %s", race)
                conflicts.add(str(race), self._reads)
                if conflicts.are_futile or not backoff.wait(
                    CONFLICT_PAUSE_SECONDS_MAX, retries_min=LOST_RACES_MAX
                ):
                    raise conflicts.error() from race
                # Retry without the request's optional part, which may have caused the conflict.
                if job.args and (reduce := self._database.hints.after_conflict.get(type(job.args[-1]))):
                    job.args = (*job.args[:-1], reduce(job.args[-1]))
                to_prefetch = self._reads.used_reads

    def _shrink(self, job: Job, error: TooLarge) -> None:
        """Halve the amount of work in a job's next attempt, because the last attempt was too large for D1.

        Raises `InvalidRequest` if the work cannot be divided further.
        """
        if self._processes_overdue and self._overdue_max != 1:
            self._overdue_max = (self._overdue_max or OVERDUE_BATCH_MAX) // 2
        elif (smaller := self._smaller_request(job)) is not None:
            job.args = (*job.args[:-1], smaller)
        else:
            raise guards.request_too_large(error) from error

    def _attempt(self, jobs: list[Job], to_prefetch: Sequence[Read]) -> None:
        """Make one attempt to run the queued operations in `jobs` and commit their writes.

        `to_prefetch` lists queries to prefetch. On a retry, pass the previous attempt's queries.
        """
        self._logs = []
        self._processes_overdue = False
        self._pending.clear()
        self._reads = Reads(self._database, [job.args for job in jobs])
        self._reads.may_page = not any(map(self._smaller_request, jobs))
        overdue_processed = [job.overdue_processed for job in jobs]
        try:
            self._reads.prefetch([*self._database.hints.reads_of_jobs(self._database, jobs), *to_prefetch])
            self._run_operations(jobs)
            self._commit()
        except BaseException:
            for job, before in zip(jobs, overdue_processed, strict=True):
                job.overdue_processed = before
                job.backlog = None
            raise
        finally:
            self._pending.clear()
        self._database.meter.batches.add(len(jobs))
        self._pending.run_callbacks()

    def _run_operations(self, jobs: list[Job]) -> None:
        """Run each job's operation to decide its outcome. Writes are buffered, not yet sent to D1."""
        try:
            run_grouped(jobs, self._run_operation)
        except (Rejected, TesseraError):
            raise
        except Exception as error:  # inconsistent rows can break an operation's assumptions
            if not self._reads.are_current(self._reads.used_reads):
                raise LostRace("reads") from error
            raise
        self._reads.raise_failure()

    def _run_operation(self, job: Job, verb: Callable[..., Any], args: tuple[Any, ...]) -> Any:
        """Run an operation and return its result or error.

        An operation raises `Overdue` if it needs expired leases or due retries to be processed before it
        runs. This method then buffers the writes that process them, and returns `AGAIN`. The caller must
        commit and call it again.
        """
        backlog, job.backlog = job.backlog, None
        passed_over = set() if backlog is None else backlog.passed_over
        for _ in range(OVERDUE_ROUNDS_MAX):
            if backlog is None or not backlog.steps:
                tx = self._transaction(job, passed_over)
                try:
                    outcome = verb(tx, self._runtime, *args)
                except Overdue as overdue:
                    assert not tx.wrote, "an operation must not raise Overdue after its first write"
                    backlog = Backlog(overdue)
                except TesseraError as rejection:
                    self._reads.raise_failure()
                    assert not tx.wrote, "an operation must not raise an error after its first write"
                    self._logs.append(tx.log)
                    return rejection
                else:
                    self._logs.append(tx.log)
                    return outcome
            if self._processes_overdue:  # the next step must see the previous step's writes
                break
            tx = self._transaction(job, passed_over)
            job.overdue_processed += backlog.steps.popleft()(tx, self._runtime)
            self._logs.append(tx.log)
            if tx.wrote:
                self._processes_overdue = True
                break
        assert backlog is not None
        job.backlog = backlog
        backlog.passed_over = passed_over
        return AGAIN

    def _transaction(self, job: Job, passed_over: set[int]) -> D1Transaction:
        tx = D1Transaction(self._reads, self._pending, job.overdue_processed, self._overdue_max)
        tx.passed_over = passed_over
        return tx

    def _commit(self) -> None:
        wrote = self._pending.events or any(entry.writes for entry in self._logs)
        self._runtime.crash_point("commit.before")
        if wrote:
            self._store()
            self._notify()
        elif not self._reads.are_current(self._reads_to_recheck(self._logs)):
            raise LostRace("reads")
        self._pending.committed()
        self._runtime.crash_point("commit.written")

    def _notify(self) -> None:
        watch = self._database.watch
        if watch is not None:
            summary = self._pending.summary(self._database.name_of)
            self._pending.after.append(lambda: watch(summary))

    def _store(self) -> None:
        """Send the buffered writes as one batch, and return once the batch is committed.

        If D1's response is lost, this checks whether the batch committed. If not, it marks the batch as
        abandoned, so that D1 rejects a late arrival, and raises `NoResponse`. Retrying is then safe.
        """
        self._number += 1
        batch = list(self._batch())
        try:
            self._database.run(batch)
        except Rejected as rejected:
            if conflict := guards.conflict_in(rejected):
                raise LostRace(conflict) from rejected
            raise
        except NoResponse as lost:
            log.info("the response to a batch was lost: %s", lost)
            if not self._was_committed():
                raise

    def _batch(self) -> Iterator[BoundStatement]:
        """Yield the SQL statements of the transaction to commit, in this order:

        1. A marker row, which proves that the commit happened if the response is lost.
        2. Each operation's conflict checks and writes.
        3. The updates to the per-queue task counts and the event log.
        """
        yield bind_named("leave_mark", writer=self._name, number=self._number)
        yield guards.require(SqlExpression("changes() = 1", ()), guards.MARK)
        for operation in self._logs:
            if operation.writes or not self._reads.is_consistent:
                yield from self._reads.comparisons(self._reads_to_recheck([operation]))
            for write in operation.writes:
                yield from self._write_statements(write)
        for queue, changes in sorted(self._pending.counts.items()):
            if any(changes):
                yield bind_named("change_counts", queue=queue, **dict(zip(STATES, changes, strict=True)))
        if events := self._pending.events:
            yield from self._multi_row_statements(Write("append_event", events))
        else:  # events already record the timestamp
            yield bind_named("set_meta", name="last_instant", value=self._reads.now)
        if self._number == 1:  # clean up the markers of short-lived processes
            yield bind_named("add_old_marks")
            yield bind_named("sweep_marks")

    def _reads_to_recheck(self, logs: Iterable[OperationLog]) -> Iterator[Read]:
        """Yield the queries to recheck at commit, in order to detect concurrent writes.

        `logs` holds the queries that each operation ran. The commit is aborted if a rechecked query's
        result has changed since then.
        """
        for entry in logs:
            for read in entry.reads:
                if not self._database.prepared[read.name].may_change or read in self._reads.paged:
                    yield read

    def _write_statements(self, write: Write) -> Iterator[BoundStatement]:
        statement = self._database.prepared[write.name]
        if len(write.rows) > 1 and statement.as_rows:
            yield from self._multi_row_statements(write)
            return
        for row in write.rows:
            single = for_one_row(write.name, row)
            yield single
            if not single.always_changes and not write.may_be_noop:
                yield guards.require(SqlExpression("changes() > 0", ()), write.name)

    def _multi_row_statements(self, write: Write) -> Iterator[BoundStatement]:
        """Yield a multi-row write, split into several statements if it is large."""
        statement = self._database.prepared[write.name]
        for rows in json_sized_chunks(write.rows):
            if len(rows) == 1 and write.name != "append_event":
                yield from self._write_statements(write._replace(rows=rows))
                continue
            yield BoundStatement(statement.text, (as_rows(rows),))
            if write.may_be_noop:
                continue
            least = len(rows) if write.changes_all else 1
            yield guards.require(SqlExpression(f"changes() >= {least}", ()), write.name)

    def _was_committed(self) -> bool:
        """Find out whether the last batch was committed. Call this when D1's response was lost.

        The batch may still be in transit, so this first marks it as abandoned, and D1 rejects it if it
        arrives later. Raises `Unavailable` if the database does not respond in time.
        """
        mark = dict(writer=self._name, number=self._number)
        try:
            result = self._database.ask([bind_named("give_up", **mark), bind_named("was_given_up", **mark)])
        except Unavailable as error:
            detail = f"could not confirm whether this write was committed: {error.detail}"
            raise Unavailable(detail, definite=False, inside=error.inside) from error
        return result.rows[1] == [[0]]  # `was_given_up` is 0

    def _smaller_request(self, job: Job) -> Any:
        """Return a smaller version of `job`'s request, or None if the request cannot be reduced."""
        shrink = self._database.hints.shrink.get(type(job.args[-1])) if job.args else None
        return None if shrink is None else shrink(job.args[-1])


class Conflicts:
    """Tracks a transaction's aborted attempts, to decide whether to keep retrying."""

    def __init__(self) -> None:
        self._reason = ""
        self._commits: set[int] = set()
        self._rows: list[list[Any]] | None = None
        self._rows_changed = False
        self._unexplained = 0  # consecutive attempts between which nothing was committed

    def add(self, reason: str, reads: Reads) -> None:
        """Record that an attempt to commit a write was aborted.

        `reason` names the commit-time check that failed. `reads` holds the rows that the attempt read.
        """
        rows = list(reads.used.values())
        self._rows_changed |= self._rows is not None and rows != self._rows
        is_unexplained = reason != guards.MARK and reads.commits == self._commits
        self._unexplained = self._unexplained + 1 if is_unexplained else 0
        self._reason = reason
        self._commits = reads.commits
        self._rows = rows

    @property
    def are_futile(self) -> bool:
        """True if the transaction keeps being aborted although no other writer is active."""
        return self._unexplained >= LOST_RACES_MAX

    def error(self) -> TesseraError:
        """Return the error to raise when the retries are abandoned. The aborted attempts changed nothing."""
        if self._reason == guards.MARK:
            detail = "writes are blocked while another process copies the store; try again"
            return Unavailable(detail, definite=True)
        if self._rows_changed and not self.are_futile:
            return Unavailable("the operation kept conflicting with other writes; try again", definite=True)
        detail = f"D1 rejected the write ({self._reason}) although the rows it read did not change"
        if not self.are_futile:  # other writers were active, so a change may have been undone each time
            return Unavailable(f"{detail}: try again, and run `tessera verify` if it persists", definite=True)
        error = TesseraError(f"{detail}: run `tessera verify`")
        error.definite = True
        return error
