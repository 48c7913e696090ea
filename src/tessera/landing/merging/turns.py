"""Make merge workers (landers) take turns, so that only one at a time works on a queue.

A worker does not claim a branch while another worker holds one. If two workers claim at the same moment, at
least one sees the other's lease before it starts merging, and backs off.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import contextmanager, suppress
from typing import Final

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.core.timestamps import instant_us
from tessera.landing.lifecycle import team_tasks
from tessera.library import Tessera
from tessera.models import FoundTask
from tessera.queue.models import TaskView
from tessera.repository.blockers import BACKOFF_SECONDS_MAX
from tessera.repository.worker_spec import WorkerSpec
from tessera.worker import Stopped

POLL_SECONDS: Final = 1.0
# While agents are working, a batch waits until no branch has arrived for a while, but not forever.
QUIET_SECONDS: Final = 3.0
GATHER_SECONDS_MAX: Final = 20.0
GATHER_POLL_SECONDS: Final = 0.2


class Turns:
    """Decides when a merge worker may merge, so that only one worker merges at a time.

    It also waits briefly for more finished branches, so that they can be tested together.
    """

    def __init__(self, spec: WorkerSpec, store: Tessera, runtime: Runtime, batch_size: int) -> None:
        self._spec = spec
        self._store = store
        self._runtime = runtime
        self._batch_size = batch_size
        self._queues = [team_tasks.queue_for(queue) for queue in spec.queues]
        self._polling = asyncio.Lock()
        self._checking = threading.Lock()
        self._poll_at_us = 0
        self._claimed = Future[None]()  # completed from a handler's thread

    async def may_claim(self) -> float:
        """Return 0 if the worker may claim a task now, or else the seconds to wait.

        Only one merge worker may be active at a time. Polling of an empty queue is throttled.
        """
        try:
            async with asyncio.timeout(2 * POLL_SECONDS), self._polling:
                delay = (self._poll_at_us - self._runtime.elapsed_us()) / SECOND_US
                if delay > 0 and not self._claimed.done():
                    await asyncio.wait([asyncio.wrap_future(self._claimed)], timeout=delay)
                self._claimed = Future()
                self._poll_at_us = self._runtime.elapsed_us() + int(POLL_SECONDS * SECOND_US)
        except TimeoutError:  # return to the worker, which may be waiting for the queue to drain
            return POLL_SECONDS / 50
        return POLL_SECONDS if await asyncio.to_thread(self.other_lander) else 0

    def skip_delay(self) -> None:
        """Make the next `may_claim` skip its polling delay, because a claim is likely to succeed."""
        with suppress(InvalidStateError):
            self._claimed.set_result(None)

    @contextmanager
    def checking(self, should_stop: Callable[[], bool]) -> Iterator[None]:
        """Keep this worker's other targets waiting. Raise `Stopped` if `should_stop` returns True first.

        Checks share one worktree. Taking turns by single runs would make each batch wait for all others.
        """
        while not self._checking.acquire(timeout=GATHER_POLL_SECONDS):
            if should_stop():
                raise Stopped
        try:
            yield
        finally:
            self._checking.release()

    def other_lander(self) -> bool:
        """Return True if another worker holds an unexpired lease on a task that this one could claim."""
        now_us = self._runtime.now_us()
        # If this key cannot list tasks, only the atomic update of the target keeps landers apart.
        with suppress(Forbidden, ScopeDenied):
            return any(
                task.worker != self._spec.name and task.expires_at and instant_us(task.expires_at) > now_us
                for task in self._leased()
            )
        return False

    def _leased(self) -> Iterator[TaskView | FoundTask]:
        addresses = self._spec.addresses
        for queue in self._spec.queues:
            for found in all_changes(self._store, queue, phase=Phase.LANDING, unfinished=True):
                address = found.change.assignment.merge.lander or DEFAULT_LANDER
                is_own = not addresses or address in addresses  # not another repository's
                if is_own and found.task.state == "leased":
                    yield found.task
        for queue in () if addresses else self._queues:  # the tasks of workflows have no address
            yield from self._store.find_tasks(queue=queue, state="leased", limit=PAGE_MAX).tasks

    def wait_for_more(self, waiting: Callable[[], int]) -> None:
        """Wait briefly for more finished branches, so that they can be tested together.

        `waiting` returns the number of branches that are already in the merge queue.
        """
        started_us = changed_us = self._runtime.elapsed_us()
        count = waiting()
        while 0 < count < self._batch_size and self._spec.landing.tests and self._expects_more(count):
            self._runtime.sleep(GATHER_POLL_SECONDS)
            now_us = self._runtime.elapsed_us()
            previous_count, count = count, waiting()
            if count != previous_count:
                changed_us = now_us
            if (
                now_us - changed_us > QUIET_SECONDS * SECOND_US
                or now_us - started_us > GATHER_SECONDS_MAX * SECOND_US
            ):
                return

    def recall(self, task_ids: Sequence[str], waiting: Callable[[], list[str]]) -> list[str]:
        """End the delays of blocked tasks, and wait until they are back or the batch is full.

        `waiting` returns the ids of the tasks in the merge queue. Return its last result.
        """
        until_us = self._runtime.elapsed_us() + (BACKOFF_SECONDS_MAX + QUIET_SECONDS) * SECOND_US
        while 0 < len(in_queue := waiting()) < self._batch_size and self._runtime.elapsed_us() < until_us:
            may_return = False
            for task_id in {*task_ids}.difference(in_queue):
                # Without the right to edit tasks, the task comes back when its delay ends.
                with suppress(Forbidden, NotFound, ScopeDenied):
                    task = self._store.task(task_id)
                    may_return |= task.state in ("ready", "leased")
                    if task.state == "ready" and task.not_before:
                        self._store.edit_tasks([task_id], delay_seconds=0)
            if not may_return:
                break
            self._runtime.sleep(POLL_SECONDS)
        return in_queue

    def _expects_more(self, count: int) -> bool:
        with suppress(Forbidden, NotFound, ScopeDenied):
            return sum(map(self._under_way, (*self._spec.queues, *self._queues))) > count
        return False

    def _under_way(self, queue: str) -> int:
        """Count a queue's running and claimable tasks. A delayed one may be waiting for this batch."""
        addresses = self._spec.addresses
        backlog = self._store.backlog(queue, by_recipient=bool(addresses))
        due = sum((backlog.recipients or {}).values()) if addresses else backlog.ready
        return backlog.leased + max(0, due - backlog.held_back)
