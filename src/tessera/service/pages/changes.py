"""Changes of many tasks that somebody has started from a page: they go on in the background, batch by batch,
and every page of that visitor tells how far they are.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from tessera import models
from tessera.core.canonical_json import strict_json
from tessera.core.errors import TesseraError
from tessera.core.limits import CHANGES_REMEMBERED_MAX, TASKS_PER_CHANGE_MAX
from tessera.service.pages.visit import PageActions, Visit
from tessera.triage.bulk_requeue import BulkRequeue

log = logging.getLogger("tessera.service")
UNFINISHED: Final = ("waiting", "ready", "leased")  # what waits first, or it would start
PATIENCE_SECONDS: Final = 1.5  # for a change to end before the page that follows is shown without its end


class Progress(Struct):
    """A change, and how far it is."""

    number: int
    verb: str  # requeue, cancel, dismiss, edit or undo
    key_id: str | None
    started_us: int
    change_id: str | None = None
    done: int = 0
    passed_over: int = 0
    why: str | None = None  # the last one was passed over
    warnings: list[str] = []
    running: bool = True
    problem: str | None = None
    undone: bool = False

    @property
    def undoable(self) -> bool:
        """Whether there is something to undo."""
        return not self.running and not self.undone and self.verb != "undo" and self.done > 0


class Changes:
    """The changes that were started at the pages of this process, the latest ones."""

    def __init__(self, desk: PageActions) -> None:
        self._desk = desk
        self._progress: dict[int, Progress] = {}
        self._running: set[asyncio.Task[None]] = set()
        self._last = 0

    def told(self, visit: Visit, number: str | None) -> Progress | None:
        """How far a change of the visitor's key is."""
        found = (
            self._progress.get(int(number)) if number and number.isdecimal() and len(number) < 10 else None
        )
        return found if found is not None and found.key_id == visit.caller.key_id else None

    def latest(self, visit: Visit) -> list[Progress]:
        """The visitor's own changes, the latest first."""
        own = [one for one in self._progress.values() if one.key_id == visit.caller.key_id and one.done]
        return own[::-1]

    async def requeue(self, visit: Visit, which: models.TaskFilter | Sequence[str]) -> Progress:
        """Requeue tasks that are named, or all dead or cancelled ones that a filter means."""

        async def act(progress: Progress, some: list[str]) -> None:
            await self._requeue(visit, progress, some)

        async def everything() -> AsyncIterator[list[str]]:
            yield [one async for some in self._each(visit, which, ("dead",), unresolved=True) for one in some]

        return await self._start(visit, "requeue", everything(), act)

    async def _requeue(self, visit: Visit, progress: Progress, task_ids: list[str]) -> None:
        bulk = BulkRequeue(task_ids, progress.change_id)
        while (request := bulk.next_request()) is not None:
            ask = models.RequeueTasks(**request)
            answer: models.Requeued = await self._desk.act(visit, "requeue_tasks", ask)
            bulk.record(answer)
            _note(progress, answer.change_id, len(answer.requeued), answer.passed_over)
        progress.warnings += (bulk.result().warnings or {}).values()

    async def cancel(self, visit: Visit, which: models.TaskFilter | Sequence[str], reason: str) -> Progress:
        """Cancel tasks that are named, or all that a filter means and that have not ended."""

        async def act(progress: Progress, some: list[str]) -> None:
            ask = models.CancelTasks(task_ids=some, reason=reason, change_id=progress.change_id)
            answer: models.CancelledTasks = await self._desk.act(visit, "cancel_tasks", ask)
            _note(progress, answer.change_id, len(answer.cancelled), answer.passed_over)

        return await self._start(visit, "cancel", self._each(visit, which, UNFINISHED), act)

    async def dismiss(self, visit: Visit, which: models.TaskFilter | Sequence[str]) -> Progress:
        """Note of dead tasks that they need nobody."""

        async def act(progress: Progress, some: list[str]) -> None:
            ask = models.DismissTasks(task_ids=some, change_id=progress.change_id)
            answer: models.Dismissed = await self._desk.act(visit, "dismiss_tasks", ask)
            _note(progress, answer.change_id, len(answer.dismissed), answer.passed_over)

        return await self._start(visit, "dismiss", self._each(visit, which, ("dead",), unresolved=True), act)

    async def edit(
        self, visit: Visit, which: models.TaskFilter | Sequence[str], terms: Mapping[str, object]
    ) -> Progress:
        """Give tasks other terms that are named, or all that a filter means and that wait for their turn."""

        async def act(progress: Progress, some: list[str]) -> None:
            asked = {"task_ids": some, "change_id": progress.change_id, **terms}
            ask = models.decode(strict_json(asked), models.EditTasks)
            answer: models.Edited = await self._desk.act(visit, "edit_tasks", ask)
            _note(progress, answer.change_id, len(answer.edited), answer.passed_over)

        models.decode(strict_json({"task_ids": ["any"], **terms}), models.EditTasks)  # a slip is told at once
        return await self._start(visit, "edit", self._each(visit, which, ("waiting", "ready")), act)

    async def undo(self, visit: Visit, change_id: str) -> Progress:
        """Take back what a change has done, as far as nobody has begun with it."""

        async def act(progress: Progress, some: list[str]) -> None:
            if some[0] == _CANCELLED:
                await self._requeue(visit, progress, some[1:])
            elif some[0] == _DISMISSED:
                recall = models.DismissTasks(task_ids=some[1:], dismissed=False)
                recalled: models.Dismissed = await self._desk.act(visit, "dismiss_tasks", recall)
                _note(progress, recalled.change_id, len(recalled.dismissed), recalled.passed_over)
            elif some[0] == _EDITED:
                former = models.EditTasks(task_ids=some[1:], undo=change_id)
                restored: models.Edited = await self._desk.act(visit, "edit_tasks", former)
                _note(progress, restored.change_id, len(restored.edited), restored.passed_over)
            else:
                back = models.CancelTasks(task_ids=some[1:], reason=f"undone: {change_id}", unstarted=True)
                taken: models.CancelledTasks = await self._desk.act(visit, "cancel_tasks", back)
                _note(progress, taken.change_id, len(taken.cancelled), taken.passed_over)

        for one in self._progress.values():
            one.undone = one.undone or one.change_id == change_id
        return await self._start(visit, "undo", self._parts(visit, change_id), act)

    async def _start(
        self,
        visit: Visit,
        verb: str,
        batches: AsyncIterator[list[str]],
        act: Callable[[Progress, list[str]], Coroutine[Any, Any, None]],
    ) -> Progress:
        self._last += 1
        now_us = self._desk.runtime.now_us()
        progress = Progress(self._last, verb, visit.caller.key_id, now_us)
        self._progress[progress.number] = progress
        while len(self._progress) > CHANGES_REMEMBERED_MAX:
            del self._progress[next(iter(self._progress))]

        async def run() -> None:
            try:
                async for some in batches:
                    await act(progress, some)
            except TesseraError as refusal:
                progress.problem = refusal.detail
            except Exception:
                log.exception("a change stopped")
                progress.problem = "something went wrong: see the service's log"
            finally:
                progress.running = False

        task = asyncio.get_running_loop().create_task(run())
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        await asyncio.wait([task], timeout=PATIENCE_SECONDS)
        return progress

    async def _each(
        self,
        visit: Visit,
        which: models.TaskFilter | Sequence[str],
        states: Sequence[str],
        *,
        unresolved: bool = False,
    ) -> AsyncIterator[list[str]]:
        """The ids of the tasks that are meant, as many at a time as a transaction takes; `unresolved` leaves
        out those that a filter means though they need nobody. All are known before the first is changed: its
        end may start others, which no filter finds then.
        """
        if not isinstance(which, models.TaskFilter):
            for some in _some(which):
                yield some
            return
        fields = {name: getattr(which, name) for name in models.TaskFilter.__struct_fields__}
        fields["unresolved"] = unresolved or which.unresolved
        meant: list[str] = []
        for state in [which.state] if which.state is not None else states:
            after: str | None = None
            while True:
                ask = models.FindTasks(**{**fields, "state": state}, limit=TASKS_PER_CHANGE_MAX, after=after)
                page: models.FoundTasks = await self._desk.look(visit, "find_tasks", ask)
                meant += [task.task_id for task in page.tasks]
                if (after := page.next) is None:
                    break
        if which.state == "cancelled":
            meant.reverse()  # oldest first, so that successors keep their order in the queue
        for some in _some(meant):
            yield some

    async def _parts(self, visit: Visit, change_id: str) -> AsyncIterator[list[str]]:
        """What a change has done: ids behind a word that says whether they were cancelled or are new."""
        beyond = 0
        while True:
            ask = models.AskChange(change_id=change_id, beyond=beyond)
            part: models.Change = await self._desk.look(visit, "change", ask)
            for some in _some([*part.requeued.values()]):
                yield [_NEW, *some]
            if part.cancelled:
                yield [_CANCELLED, *part.cancelled]
            for some in _some(part.dismissed):
                yield [_DISMISSED, *some]
            for some in _some(part.edited):
                yield [_EDITED, *some]
            if part.next is None:
                return
            beyond = part.next


_CANCELLED, _DISMISSED, _EDITED, _NEW = "cancelled", "dismissed", "edited", "new"


def _some(task_ids: Sequence[str]) -> list[list[str]]:
    size = TASKS_PER_CHANGE_MAX
    return [list(task_ids[place : place + size]) for place in range(0, len(task_ids), size)]


def _note(progress: Progress, change_id: str, done: int, passed_over: dict[str, str]) -> None:
    progress.change_id = progress.change_id or change_id
    progress.done += done
    progress.passed_over += len(passed_over)
    progress.why = next(iter(passed_over.values()), progress.why)
