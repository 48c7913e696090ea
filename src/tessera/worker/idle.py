"""What a worker does without a task: wait its turn, explain a spent budget, or finish draining.

To *drain* is to exit once the queues have nothing left for this worker.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from difflib import get_close_matches
from hashlib import sha256
from math import inf
from typing import Final

from msgspec.structs import replace

from tessera.client import AsyncTessera
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us, moment
from tessera.queue.models import Backlog, Counts, Lease, QueueCounts
from tessera.storage.port import CommitSummary, IdleWorker, NotifyingLoopWrites
from tessera.worker.reports import log

PATIENCE_SECONDS: Final = 0.15  # how long the called workers get, before twice as many are called
ALONE_SECONDS: Final = 60.0  # a worker that hears no other announces itself only this often
SILENT_DELAY_SECONDS: Final = 5  # a draining worker does not explain a shorter wait


class IdleLine:
    """Lets idle workers take turns, so that a new task or a poll costs one claim instead of one per worker.

    A worker that finds nothing to claim announces that, and all workers that can claim the same tasks add it
    to their copies of a line. Each new task, and each poll that becomes due, calls the first worker out of
    the line. More are called until one announces again that nothing is left.

    The line only postpones claims. If its copies differ, or a worker in it has died, the result is a needless
    claim or a short delay. Use this worker's copy on its loop.

    Why: docs/decisions/postgres.md#idle-workers-take-turns
    """

    def __init__(
        self,
        notices: NotifyingLoopWrites,
        name: str,
        queues: Sequence[str],
        poll_seconds: float,
        wake: Callable[[], None],
    ) -> None:
        """`name` must be unique. `wake` makes the worker claim."""
        self._notices = notices
        self._name = name
        self._queues = queues
        self._poll_seconds = poll_seconds
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._group = ""
        self._waiting: list[str] = []
        self._called = asyncio.Event()  # since this worker's last claim began
        self._timer: asyncio.TimerHandle | None = None
        self._may_be_listed = False  # by the others
        self._is_closed = False
        self._announced_at = -inf
        self._heard_at = -inf
        notices.subscribe(self._hear)

    def note_claim(self) -> None:
        """Note that this worker is about to claim, which answers all calls so far."""
        self._called.clear()

    def join(self, filters: object) -> None:
        """Announce an empty claim. Workers with equal `filters` must be able to claim the same tasks."""
        if self._is_closed:  # the claim began before the worker stopped
            return
        group = sha256(repr((sorted(self._queues), self._poll_seconds, filters)).encode()).hexdigest()[:16]
        if group != self._group:
            self.leave()
            self._waiting.clear()
            self._group = group
        if self._name in self._waiting or self._called.is_set():
            return
        now = self._loop.time()
        is_wanted = now - self._heard_at < ALONE_SECONDS or now - self._announced_at > ALONE_SECONDS
        if is_wanted and self._notices.publish(IdleWorker(group, self._name, is_waiting=True)):
            self._may_be_listed = True
            self._announced_at = now

    def leave(self) -> asyncio.Future[None] | None:
        """Stop waiting. Return the sending of the notice, if the others need one."""
        if not self._may_be_listed:
            return None
        self._may_be_listed = False
        self._remove(self._name)
        return self._notices.publish(IdleWorker(self._group, self._name, is_waiting=False))

    async def turn(self) -> None:
        """Wait until this worker is called, if it is in line."""
        if self._name in self._waiting:
            await self._called.wait()

    async def close_after(self, stopping: asyncio.Event) -> None:
        """Leave the line for good when the worker stops."""
        await stopping.wait()
        self._is_closed = True
        if sending := self.leave():
            await asyncio.wait([sending], timeout=PATIENCE_SECONDS)
        self._group = ""
        self._call(len(self._waiting))

    def _hear(self, news: CommitSummary) -> None:
        """Handle a notification that a worker has joined or left the line, or that tasks may be ready."""
        if news.idle is not None and news.idle.group == self._group:
            self._move(news.idle)
        elif news.foreign or not news.ready.isdisjoint(self._queues):
            if self._name not in self._waiting:  # its announcement may be on the way
                self._called.set()
            self._call(news.tasks or len(self._waiting))

    def _move(self, worker: IdleWorker) -> None:
        """Put a worker at the end of the line, or remove it, as it has announced."""
        if worker.name != self._name:
            self._heard_at = self._loop.time()
        elif not (worker.is_waiting and self._may_be_listed):  # `leave` has removed it already
            return
        self._remove(worker.name)
        if worker.is_waiting:
            self._waiting.append(worker.name)
            self._call_later(self._poll_seconds, 1)

    def _remove(self, name: str) -> None:
        if name in self._waiting:
            self._waiting.remove(name)

    def _call(self, count: int) -> None:
        """Call the first `count` workers out of the line to claim, and twice as many shortly after."""
        if self._name in self._waiting[:count]:
            self._may_be_listed = False
            self._called.set()
        del self._waiting[:count]
        self._call_later(PATIENCE_SECONDS, 2 * count)

    def _call_later(self, seconds: float, count: int) -> None:
        def call() -> None:
            if self._name in self._waiting[:count]:
                self._wake()
            self._call(count)

        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(seconds, call) if self._waiting else None


class BudgetNotices:
    """Logs the open questions about budgets, when a worker first idles and after tasks with a budget."""

    def __init__(self, store: AsyncTessera, *, is_enabled: bool) -> None:
        self._store = store
        self._is_enabled = self._is_due = is_enabled
        self._logged: set[str] = set()

    def claimed(self, leases: Iterable[Lease]) -> None:
        """Note that these tasks are about to run."""
        self._is_due |= self._is_enabled and any(lease.has_budget is True for lease in leases)

    async def idle(self, queues: Sequence[str]) -> None:
        """Log the new questions, if there may be any."""
        if not self._is_due:
            return
        self._is_due = False
        with suppress(TesseraError):  # claims report such errors
            for queue in queues:
                for question in (await self._store.questions(queue=queue, open=True)).questions:
                    if question.purpose == "budget" and question.question_id not in self._logged:
                        self._logged.add(question.question_id)
                        log.warning(
                            "%s\nTo allow it: tessera answer %s allow",
                            question.question,
                            question.question_id,
                        )


class Draining:
    """Examines what is left in the queues of a worker that exits once it has nothing more to do."""

    def __init__(
        self,
        store: AsyncTessera,
        queues: Sequence[str],
        addresses: Sequence[str],
        runs_programs: bool,
        kinds: Sequence[str] | None,
    ) -> None:
        """`kinds` are those that the worker has handlers for. With None, it waits for tasks of any kind."""
        self._kinds = kinds
        self._store = store
        self._queues = queues
        self._addresses = addresses
        self._runs_programs = runs_programs
        self._has_reported_waits = False
        self._examined: dict[str, QueueCounts] = {}  # the counts at the last search for delayed tasks
        self._reported_until = ""
        self._reported: set[str] = set()

    async def without_others(self, counts: Counts, only_addressed: Sequence[str]) -> Counts:
        """Return `counts` without those of the queues `only_addressed` that have no task for this worker."""
        foreign = [name for name in only_addressed if not await self._has_own_tasks(name)]
        return replace(
            counts, queues={name: each for name, each in counts.queues.items() if name not in foreign}
        )

    def has_leases(self, counts: Counts) -> bool:
        """Return True if a task in the worker's queues is running."""
        return any(queue.leased for queue in self._own(counts).values())

    def is_empty(self, counts: Counts) -> bool:
        """Return True if no task is ready or waiting. Log once that the worker stays for waiting tasks."""
        queues = self._own(counts).values()
        waiting = sum(queue.waiting for queue in queues)
        if waiting and not self._has_reported_waits:
            self._has_reported_waits = True
            log.info("draining: %d waiting for an answer or another task (see `tessera status`)", waiting)
        return not (waiting or any(queue.ready for queue in queues))

    async def report_delay(self, counts: Counts) -> None:
        """Log the delayed task that keeps the worker longest, unless an earlier report still applies."""
        own = self._own(counts)
        if own == self._examined or counts.as_of < self._reported_until:
            return
        self._examined = own
        delays = []
        with suppress(TesseraError):  # claims report such errors
            for name in (name for name, count in own.items() if count.ready):
                page = await self._store.tasks(name, "ready")
                delays += [(task.not_before, task.task_id) for task in page.tasks if task.not_before]
        until, task_id = max(delays, default=(counts.as_of, ""))
        if instant_us(until) - instant_us(counts.as_of) > SILENT_DELAY_SECONDS * SECOND_US:
            self._reported_until = until
            log.info("draining: waiting for the task %s, which is delayed until %s", task_id, moment(until))

    async def is_all_stuck(self, before: Counts) -> bool:
        """Return True if tasks remain, but each needs a failed task or another program, and report that."""
        counts = self._own(before)
        backlogs = [
            await self._store.backlog(name, obstacles=True, by_handler=self._kinds is not None)
            for name, count in counts.items()
            if count.ready or count.waiting
        ]
        unknown = [text for backlog in backlogs for text in self._describe_unknown(backlog)]
        # Tasks that wait for other tasks can then only be waiting for those without a handler.
        has_other_causes = any(backlog.parked for backlog in backlogs) or any(
            count.ready or count.leased or count.waiting
            for name, count in before.queues.items()
            if name not in counts
        )
        reasons = []
        for backlog in backlogs:
            name = backlog.queue
            for_app = self._left_to_app(backlog)
            may_continue = counts[name].waiting > (backlog.blocked or 0) and (has_other_causes or not unknown)
            if may_continue or (counts[name].ready > for_app and not self._is_all_unknown(backlog)):
                self._report_once(unknown)
                return False
            if backlog.blocked:
                reasons.append(f"{backlog.blocked} in {name} blocked by a failed task (see `tessera status`)")
            if for_app:
                reasons.append(f"{for_app} in {name} left to a Python app (run `tessera work MODULE:APP`)")
                if backlog.python_kinds and not self._kinds:
                    reasons.append(
                        f"to run the command on them instead, pass --kind {min(backlog.python_kinds)}"
                    )
        if not (reasons or unknown) or not counts.items() <= (await self._store.counts()).queues.items():
            return False
        log.warning("not finished: %s", "; ".join(reasons + unknown))
        return True

    def _left_to_app(self, backlog: Backlog) -> int:
        """Count the queued tasks of a Python app that this worker's command does not get."""
        if not self._runs_programs:
            return 0
        unstarted = 0 if self._kinds else sum((backlog.python_kinds or {}).values())
        return (backlog.python_tasks or 0) + unstarted

    def _unknown_kinds(self, backlog: Backlog) -> list[str]:
        """List the kinds of the queued tasks that neither this worker nor another has a handler for."""
        return [kind for kind in backlog.unknown_kinds or () if kind not in (self._kinds or ())]

    def _is_all_unknown(self, backlog: Backlog) -> bool:
        # The store does not know this worker's handlers if it has not announced itself.
        return backlog.only_unknown is True and self._unknown_kinds(backlog) == [
            *(backlog.unknown_kinds or ())
        ]

    def _describe_unknown(self, backlog: Backlog) -> Iterator[str]:
        for kind in self._unknown_kinds(backlog):
            similar = get_close_matches(kind, self._kinds or (), n=1)
            guess = f"did you mean {similar[0]!r}? " if similar else ""
            command = f"tessera tasks list --queue {backlog.queue} --kind {kind} --state queued"
            yield f"no running worker has a function or handler named {kind!r} ({guess}see `{command}`)"

    def _report_once(self, problems: Iterable[str]) -> None:
        for text in problems:
            if text not in self._reported:
                self._reported.add(text)
                log.warning("draining: %s", text)

    async def is_all_addressed(self, before: Counts) -> bool:
        """Return True if tasks remain in the worker's queues, but each of them is addressed to others."""
        counts = self._own(before)
        remaining = [name for name, count in counts.items() if count.ready or count.waiting]
        if not remaining:
            return False
        for name in remaining:
            backlog = await self._store.backlog(name, by_recipient=True)
            if not backlog.only_addressed or await self._has_own_tasks(name):
                return False
        after = await self._store.counts()  # work may have moved between the queues meanwhile
        return counts.items() <= after.queues.items()

    async def _has_own_tasks(self, queue: str) -> bool:
        """Return True if an unfinished task is addressed or routed to this worker."""
        if not self._addresses:
            return False
        backlog = await self._store.backlog(queue, all_recipients=True)
        return any(address in self._addresses for address in backlog.unfinished_for or ())

    def _own(self, counts: Counts) -> dict[str, QueueCounts]:
        """Return the counts of this worker's queues, by name."""
        return {name: counts.queues[name] for name in self._queues if name in counts.queues}
