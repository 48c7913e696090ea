"""The context that a handler uses to report progress and to learn when it should stop.

`Context` is the public side. `AttemptState`, at the end, is what it shares with the worker. A *lease* is the
worker's right to the task, and its *fencing token* is the number that every write must present.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, TypeVar

from tessera import models
from tessera.core.errors import StaleLease
from tessera.core.purposes import Purpose, Subject
from tessera.library import Tessera
from tessera.worker.held_lease import HeldLease
from tessera.worker.outcomes import Stopped
from tessera.worker.slots import Slot

T = TypeVar("T")
ANSWER_POLL_SECONDS: Final = 1.0  # interval between checks for an answer


class Context:
    """A handler's access to its lease, its store and the worker's state.

    The worker passes a `Context` to each handler; do not create one yourself. It is safe to use from the
    handler's thread or coroutine. Methods that call the store are synchronous, so an `async` handler should
    run them with `asyncio.to_thread` to avoid delaying other tasks.

    Example:
        @worker.handles("book")
        def count_words(lease, context):
            pages = lease.brief["pages"]
            words = 0
            for number, page in enumerate(pages, start=1):
                context.check()
                words += len(page.split())
                context.progress(f"page {number}", number / len(pages))
            return {"words": words}
    """

    def __init__(self, store: Tessera, attempt: AttemptState) -> None:
        self._store = store
        self._attempt = attempt
        self._held = attempt.held
        self._loop = asyncio.get_running_loop()
        self.activity = attempt.slot.activity

    @property
    def store(self) -> Tessera:
        """The worker's store, with the worker's permissions."""
        return self._store

    @property
    def lease(self) -> models.Lease:
        """The current lease.

        When a long task nears the queue's `lease_seconds` limit and is still making progress, the worker
        swaps its lease for a new one with a new `fencing_token`. Read the token from this property, because
        the handler's `lease` argument is not updated.
        """
        return self._held.lease

    @cached_property
    def handover(self) -> models.Handover:
        """The information left for this attempt: instructions, notes, questions, progress and `checkpoint`.

        The progress and checkpoint come from the previous attempt. The value is fetched from the store on
        first access and then cached.
        """
        return self._store.handover(self.lease.task_id)

    def note(self, text: str) -> None:
        """Add a note to the task for later attempts and for anyone who monitors the task.

        Args:
            text: The note, up to 8 KiB.

        Raises:
            InvalidRequest: The text is empty or too long.
        """
        self._store.note(text, self.lease.task_id, worker=self.lease.worker)

    def progress(self, line: str | None = None, fraction: float | None = None) -> None:
        """Report the handler's progress.

        This call does not block and is cheap to repeat: the latest values are sent with a heartbeat, at most
        once per second.

        Heartbeats alone keep a lease alive only up to a maximum duration. If the handler reports progress,
        the worker renews the lease beyond that limit.

        Args:
            line: A one-line status of up to 1,000 characters, shown in task lists.
            fraction: The completed share of the work, from 0 to 1.
        """
        fields = {"progress": line, "fraction": fraction}
        reported = {name: value for name, value in fields.items() if value is not None}
        self._held.checkpoint_saved()  # marks progress now, even if the event loop is blocked
        self._loop.call_soon_threadsafe(self._held.report_progress, reported)

    def checkpoint(self, value: Any) -> None:
        """Save state from which the next attempt can resume if this one fails.

        The checkpoint is durable when this method returns. The next attempt reads it from
        `context.handover.checkpoint`.

        Args:
            value: Any JSON value of up to 64 KiB.

        Raises:
            InvalidRequest: The value is too large or cannot be encoded as JSON.
            StaleLease: The lease has ended.
        """
        task_id = self.lease.task_id
        self._with_token(lambda token: self._store.heartbeat(task_id, token, checkpoint=value))
        self._held.checkpoint_saved()

    def append_transcript(self, first_number: int, entries: Iterable[Mapping[str, Any]]) -> None:
        """Append entries to this attempt's transcript, which `tessera logs` shows.

        Args:
            first_number: The number of the first of these entries. Each attempt counts from 1.
            entries: The entries, as for `Tessera.append_transcript`.

        Raises:
            StaleLease: The lease has ended.
        """
        task_id = self.lease.task_id
        batch = list(entries)
        self._with_token(lambda token: self._store.append_transcript(task_id, token, first_number, batch))

    def ask(
        self,
        question: str,
        *,
        answer_schema: Mapping[str, Any] | None = None,
        purpose: Purpose | None = None,
        subject: Subject | None = None,
    ) -> models.Question:
        """Ask a person or another agent a question without giving up the lease.

        Args:
            question: The question, up to 8 KiB.
            answer_schema: A JSON Schema that the answer must satisfy.
            purpose: What the answer decides. Applications omit it: it marks Tessera's own questions.
            subject: What a question with a `purpose` is about.

        Returns:
            The open question. Pass it to `answer_to` to get the answer.

        Raises:
            StaleLease: The lease has ended.
        """
        task_id = self.lease.task_id
        return self._with_token(
            lambda token: self._store.ask(
                task_id, token, question, answer_schema=answer_schema, purpose=purpose, subject=subject
            )
        )

    def answer_to(self, question: models.Question, wait_seconds: float = 0) -> models.Question | None:
        """Check whether a question has been answered, optionally waiting for the answer.

        Args:
            question: The question returned by `ask`.
            wait_seconds: How long to wait. The store is polled once per second.

        Returns:
            The question with its `answer`, or None if it is still unanswered.

        Raises:
            StaleLease: The lease was lost while waiting.
            Stopped: The worker was asked to stop while waiting.
        """
        for _ in range(int(wait_seconds / ANSWER_POLL_SECONDS) + 1):
            current = self._store.question(question.question_id)
            if current.answered_at is not None:
                return current
            if wait_seconds:
                self.wait(min(wait_seconds, ANSWER_POLL_SECONDS))
        return None

    @property
    def lost(self) -> bool:
        """True if the lease expired or the task was cancelled. The handler's result will be discarded."""
        attempt = self._attempt
        if attempt.is_in_doubt:  # the handler may now cut its work short, so its result no longer counts
            attempt.is_lost = True
        return attempt.is_lost

    @property
    def stopping(self) -> bool:
        """True if the worker is shutting down.

        If the handler returns within the worker's grace period, its result is still submitted.
        """
        return self._attempt.is_stopping

    @property
    def seconds_left(self) -> float:
        """The number of seconds until the lease expires if no further heartbeat succeeds.

        This is a cautious estimate: the real time left may be slightly longer.
        """
        return max(0.0, self._held.seconds_left)

    def check(self) -> None:
        """Raise an exception if the handler should stop. Call this regularly in a synchronous handler.

        Raises:
            StaleLease: The lease was lost.
            Stopped: The worker is shutting down. If the exception propagates, the task is released without
                counting a failure.
        """
        if self.lost:
            raise StaleLease
        if self._attempt.is_stopping:
            raise Stopped

    def wait(self, seconds: float) -> None:
        """Sleep in a synchronous handler, waking early if the handler should stop.

        Args:
            seconds: How long to sleep.

        Raises:
            StaleLease: The lease was lost.
            Stopped: The worker is shutting down.
        """
        interrupted = threading.Event()
        with self._attempt.waiting(interrupted.set):
            interrupted.wait(seconds)
        self.check()

    async def told(self) -> None:
        """Wait until the lease is lost or the worker starts shutting down.

        An `async` handler can await this to learn when it should stop.
        """
        interrupted = asyncio.Event()
        with self._attempt.waiting(interrupted.set):
            await interrupted.wait()

    def _with_token(self, action: Callable[[int], T]) -> T:
        """Call `action` with the lease's fencing token.

        A concurrent renewal of the lease can make that token stale. In that case, get the new token and call
        `action` again.
        """
        token = self.lease.fencing_token
        try:
            return action(token)
        except StaleLease:
            if self.lease.fencing_token != token:
                return action(self.lease.fencing_token)
            if not self._held.may_have_changed(token):
                raise
            return action(self._store.heartbeat(self.lease.task_id, token, renew=True).fencing_token)

    # Hooks for the worker and its built-in handlers. Call them on the worker's event loop.

    @property
    def held_lease(self) -> HeldLease:
        """The object that sends this lease's heartbeats. For use by Tessera's built-in handlers."""
        return self._held

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The worker's event loop."""
        return self._loop

    def when_renewed(self, tell: Callable[[models.Lease], None]) -> None:
        """Set the callback for lease renewals, replacing any earlier one.

        Args:
            tell: Called on the worker's event loop with each renewed lease.
        """
        self._held.when_renewed(lambda lease: self._loop.call_soon_threadsafe(tell, lease))

    def shows_life(self, look: Callable[[], bool]) -> None:
        """Set a callback that tells the worker whether the work is still active.

        The worker renews a long task's lease only while the work is active. Progress reports also count as
        activity.

        Args:
            look: Returns True if the work has shown activity since the previous call.
        """
        self._held.supervise(look)

    def tell_lost(self) -> None:
        """Mark the lease as lost and wake the handler. Called by the worker."""
        self._attempt.is_lost = True
        self._interrupt()

    def tell_stopping(self) -> None:
        """Mark the worker as stopping and wake the handler. Called by the worker."""
        self._attempt.is_stopping = True
        self._interrupt()

    def _interrupt(self) -> None:
        for wake in self._attempt.waiters.copy():
            wake()


@dataclass(eq=False, slots=True)
class AttemptState:
    """The state that an `Attempt` shares with its handler's `Context` and with Tessera's built-in handlers.

    Those handlers reach it as `context._attempt`, because it is not part of the public API.

    Attributes:
        held: The lease.
        slot: The handler's share of the worker's concurrency.
        is_lost: The lease has ended, so the handler's result will be discarded.
        is_in_doubt: The lease has expired during an outage, and may yet be reclaimed.
        is_stopping: The worker is shutting down.
        waiters: Callbacks that wake a handler that is waiting, once it should stop.
        on_timeout: See `fail_with_timeout`.
        on_stuck_thread: See `abandon_thread`.
        rejected_output: The parts of a command's output that is too large, for the transcript.
        handled_children: The failed children that have no part in a durable task's failure.
        replayed_errors: The exceptions that a replay has raised again, with their original places.
    """

    held: HeldLease
    slot: Slot

    # The attempt sets these to tell the handler when it should stop.
    is_lost: bool = False
    is_in_doubt: bool = False
    is_stopping: bool = False
    waiters: list[Callable[[], None]] = field(default_factory=list)

    # The attempt provides these while it runs, so that a handler that hangs can be ended.
    on_timeout: Callable[[str], None] | None = None
    on_stuck_thread: Callable[[BaseException], None] | None = None

    # A built-in handler sets these, and the attempt reads them when it submits the outcome.
    rejected_output: tuple[str, ...] = ()
    handled_children: tuple[str, ...] = ()
    replayed_errors: tuple[tuple[BaseException, str], ...] = ()

    def fail_with_timeout(self, why: str) -> None:
        """Fail the attempt, if it is still running. Call this on the worker's loop."""
        if self.on_timeout is not None:
            self.on_timeout(why)

    def abandon_thread(self, error: BaseException) -> None:
        """End a running attempt as if its synchronous handler had raised `error`. Call this on the loop."""
        if self.on_stuck_thread is not None:
            self.on_stuck_thread(error)

    @contextmanager
    def waiting(self, wake: Callable[[], None]) -> Iterator[None]:
        """Call `wake` if the lease is lost or the worker starts shutting down during the `with` block."""
        self.waiters.append(wake)  # before the check, because the event loop may interrupt in between
        try:
            if self.is_in_doubt:  # as in `Context.lost`
                self.is_lost = True
            if self.is_lost or self.is_stopping:
                wake()
            yield
        finally:
            self.waiters.remove(wake)

    async def enter_slot(self, gives_up: Callable[[], bool]) -> bool:
        """Wait until the worker has a slot for the handler. Return False if `gives_up` returns True first."""
        while not gives_up():
            if self.slot.enter():
                return True
            self.held.checkpoint_saved()  # waiting here does not mean that the task is stuck
            await self.slot.wait()
        return False
