"""The SQLite engine for threads, used by the library and the CLI.

Concurrent callers share commits. The leading thread runs all queued operations in one transaction, hands over
to the next leader, and then waits for the disk on behalf of its group.
"""

from __future__ import annotations

from typing import Any

from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import FILES_LOOK_SECONDS, LOOK_SECONDS_MAX, READERS_MAX, SECOND_US
from tessera.storage.forks import USED_BY_PARENT, abandon, bar, watch
from tessera.storage.port import Answer, Verb
from tessera.storage.sqlite.group_commit import GroupCommit, Place
from tessera.storage.sqlite.readers import Reader, Readers
from tessera.storage.sqlite.run_alone import run_alone
from tessera.storage.sqlite.writer import Writer
from tessera.storage.store_files import StoreFiles, told
from tessera.storage.verb_jobs import AGAIN, Job

_LOST = (
    "the store's database, -wal or -shm file was removed or replaced while this process had it open, so "
    "new writes would be lost: reopen the store"
)


class Done:
    """A completed result, cheaper to create than a `Future`."""

    __slots__ = ("_outcome",)

    def __init__(self, outcome: Any) -> None:
        self._outcome = outcome

    def done(self) -> bool:
        """Return True, since the operation has already finished."""
        return True

    def result(self) -> Any:
        """Return the operation's result, or raise its error."""
        if isinstance(self._outcome, Exception):
            raise self._outcome
        return self._outcome


class DirectEngine:
    """A SQLite `Engine` that runs operations in the calling threads."""

    def __init__(self, path: str, runtime: Runtime) -> None:
        self._path = path
        self._writer = Writer(path, runtime)
        self._readers = Readers(path, runtime, self._writer)
        self._meeting = GroupCommit()
        self._files = StoreFiles(path)
        self._elapsed_us = runtime.elapsed_us
        self._looked_us = runtime.elapsed_us()  # when the files were last checked
        self._refusal: str | None = None  # set once the engine is closed
        self._forking = Place(None)  # our entry in the commit queue during a fork
        self._stands = False  # True if that entry became the leader
        self._held: list[Reader | None] = []  # the readers held during a fork
        watch(self)

    def submit(self, verb: Verb, *args: Any) -> Answer:
        """Run an operation and return its completed result."""
        job = Job(verb, args)
        job.outcome = AGAIN
        self._check()
        place = Place(job)
        try:
            if self._meeting.join(place):
                self._lead(place, job)
        except BaseException:  # an interrupt, possibly while waiting: the job has either run or never will
            self._meeting.leave(place)
            _wake(place.others)
            raise
        if job.outcome is AGAIN:
            raise Unavailable("the thread that was to run this operation was interrupted", definite=True)
        if not job.provisional:
            self._writer.wal.cover(job.number)
        return Done(job.outcome)

    def read(self, look: Verb, *args: Any) -> Any:
        """Run a read-only operation concurrently with the writer."""
        self._check()
        self._refuse_lost()
        return self._readers.read(look, *args)

    def close(self) -> None:
        """Close the store. A second call does nothing."""
        alone = Place(None)
        try:
            self._meeting.join(alone)
            if self._refusal is None:
                self._refusal = "the store is closed"
                self._readers.close()
                self._writer.close()
        finally:
            self._meeting.leave(alone)

    def stand_still(self) -> None:
        """Wait until no other thread is inside SQLite, and keep them out during the fork.

        Gives up after a timeout, for example if the forking thread itself is inside SQLite.
        """
        self._stands = self._meeting.join(self._forking, LOOK_SECONDS_MAX)
        self._held = self._readers.hold() if self._refusal is None else []

    def go_on(self) -> None:
        """Resume the engine in the parent after a fork."""
        self._readers.put_back(self._held)
        self._meeting.leave(self._forking)

    def forked(self) -> None:
        """Disable the engine in the child, which must not use the parent's connections."""
        if self._refusal is None:
            connections = [one.connection for one in self._held if one]
            if self._stands and len(self._held) == READERS_MAX:
                for connection in (self._writer.connection, *connections):
                    abandon(connection)
            else:
                bar(self._path, self._writer, self._readers)
        self._refusal = USED_BY_PARENT
        self._meeting = GroupCommit()

    def _check(self) -> None:
        if self._refusal is not None:
            raise Unavailable(self._refusal, definite=True)

    def _refuse_lost(self) -> None:
        """Raise `Unavailable` if the store's files were removed or replaced. Rate-limited, as it takes 5
        µs.
        """
        now_us = self._elapsed_us()
        if now_us - self._looked_us >= FILES_LOOK_SECONDS * SECOND_US:
            with told():
                lost = self._files.are_lost()
            if lost:
                raise Unavailable(_LOST, definite=True)
            self._looked_us = now_us

    def _lead(self, own: Place, job: Job) -> None:
        """Run this job and all waiting jobs, then wake their threads once the commit is on disk."""
        patience = self._writer.wal.meter.sync_us / SECOND_US  # waiting is worth up to one extra sync
        try:
            others = self._meeting.take(own, patience)
            jobs = [job, *(place.job for place in others if place.job is not None)] if others else [job]
            try:
                self._run_all(jobs)
            finally:
                self._meeting.leave(own)
            if others:
                self._writer.wal.cover(max(0 if job.provisional else job.number for job in jobs))
        finally:
            _wake(own.others)

    def _run_all(self, jobs: list[Job]) -> None:
        try:
            self._run(jobs)
        except BaseException as error:  # an interrupt: report it to every thread in the batch
            self._writer.rollback()
            for job in jobs:
                job.outcome = Unavailable(f"interrupted by {type(error).__name__}")
            raise
        finally:
            self._writer.tell()

    def _run(self, jobs: list[Job]) -> None:
        try:
            self._check()  # the engine may have been closed while we waited
            self._refuse_lost()
            self._writer.begin()
        except TesseraError as refusal:
            for job in jobs:
                job.outcome = refusal
            return
        try:
            self._writer.attempt(jobs)
            number = self._writer.commit()
        except Exception:
            self._writer.rollback()
            for job in jobs:
                run_alone(self._writer, job)
        else:
            for job in jobs:
                job.number = number
        for job in jobs:
            if job.outcome is AGAIN:
                run_alone(self._writer, job)


def _wake(places: list[Place]) -> None:
    for place in places:
        place.wake()
