"""Bulk task changes (requeue, cancel, dismiss, edit and undo) started from the web UI.

A change runs in the background, one batch at a time. Its progress is visible only with the API key that
started it.

To requeue a task is to retry it as a new task. To dismiss a dead (permanently failed) task is to mark it as
needing no attention.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.canonical_json import strict_json
from tessera.core.errors import TesseraError
from tessera.core.limits import TASKS_PER_CHANGE_MAX
from tessera.core.loggers import get_logger
from tessera.monitoring.triage import ui_changes
from tessera.monitoring.triage.bulk_requeue import BulkRequeue
from tessera.monitoring.triage.search import find_once
from tessera.monitoring.triage.ui_changes import Progress
from tessera.server.pages.page_request import PageActions, PageRequest

FIND_ONCE: Final = Guarded(find_once)

log = get_logger("tessera.service")
UNFINISHED: Final = ("waiting", "ready", "leased")  # waiting tasks first, so they cannot start meanwhile
WAIT_SECONDS: Final = 1.5  # how long to wait for a change before showing it as in progress


# The field of each operation's result that lists the changed tasks.
_CHANGED_FIELD: Final = {
    "requeue_tasks": "requeued",
    "cancel_tasks": "cancelled",
    "dismiss_tasks": "dismissed",
    "edit_tasks": "edited",
}


class Changes:
    """Runs bulk changes, and finds those that any process has started recently."""

    def __init__(self, actions: PageActions) -> None:
        self._actions = actions
        self._running: set[asyncio.Task[None]] = set()

    async def find(self, request: PageRequest, progress_id: str | None) -> Progress | None:
        """Return the progress of a bulk change, or None if it is unknown or belongs to another API key."""
        if not progress_id:
            return None
        return next(
            (
                progress
                for progress in await self._changes_of_user(request)
                if progress.progress_id == progress_id
            ),
            None,
        )

    async def latest(self, request: PageRequest) -> list[Progress]:
        """Return the progress of the user's bulk actions, such as requeuing many tasks, newest first.

        The user is identified by API key. Actions that affected no task are omitted.
        """
        return [change for change in await self._changes_of_user(request) if change.done]

    def _changes_of_user(self, request: PageRequest) -> Awaitable[list[Progress]]:
        return self._actions.engine.read(ui_changes.latest_ui_changes, request.caller.key_id)

    async def unresolved(
        self, request: PageRequest, *selections: models.TaskFilter | Sequence[str]
    ) -> list[str]:
        """Return the ids of the selected dead or cancelled tasks. A selection lists ids, or is a filter."""
        return [task_id async for batch in self._unresolved(request, selections) for task_id in batch]

    async def requeue(self, request: PageRequest, task_ids: list[str], **options: Any) -> Progress:
        """Requeue dead or cancelled tasks as one bulk change. `options` are those of `BulkRequeue`."""

        async def everything() -> AsyncIterator[list[str]]:
            yield task_ids

        async def apply_batch(progress: Progress, batch: list[str]) -> None:
            await self._requeue(request, progress, batch, **options)

        return await self._start(request, "requeue", everything(), apply_batch)

    async def _requeue(
        self, request: PageRequest, progress: Progress, task_ids: list[str], **options: Any
    ) -> None:
        bulk = BulkRequeue(task_ids, progress.change_id, **options)
        while (fields := bulk.next_request()) is not None:
            params = models.RequeueTasks(**fields)
            bulk.record(await self._write(request, progress, "requeue_tasks", params))
        progress.warnings += (bulk.result().warnings or {}).values()

    async def cancel(
        self, request: PageRequest, selection: models.TaskFilter | Sequence[str], reason: str
    ) -> Progress:
        """Cancel the listed tasks, or all unfinished tasks that match a filter."""

        async def apply_batch(progress: Progress, batch: list[str]) -> None:
            params = models.CancelTasks(task_ids=batch, reason=reason, change_id=progress.change_id)
            await self._write(request, progress, "cancel_tasks", params)

        return await self._start(
            request, "cancel", self._selected_batches(request, selection, UNFINISHED), apply_batch
        )

    async def dismiss(self, request: PageRequest, *selections: models.TaskFilter | Sequence[str]) -> Progress:
        """Dismiss the listed or matching dead tasks, so that they no longer need attention."""

        async def apply_batch(progress: Progress, batch: list[str]) -> None:
            params = models.DismissTasks(task_ids=batch, change_id=progress.change_id)
            await self._write(request, progress, "dismiss_tasks", params)

        return await self._start(request, "dismiss", self._unresolved(request, selections), apply_batch)

    async def _unresolved(
        self, request: PageRequest, selections: Sequence[models.TaskFilter | Sequence[str]]
    ) -> AsyncIterator[list[str]]:
        for selection in selections:
            async for batch in self._selected_batches(request, selection, ("dead",), unresolved=True):
                yield batch

    async def edit(
        self, request: PageRequest, selection: models.TaskFilter | Sequence[str], edits: Mapping[str, object]
    ) -> Progress:
        """Edit the listed tasks, or all ready and waiting tasks that match a filter."""

        async def apply_batch(progress: Progress, batch: list[str]) -> None:
            body = {"task_ids": batch, "change_id": progress.change_id, **edits}
            params = models.decode(strict_json(body), models.EditTasks)
            await self._write(request, progress, "edit_tasks", params)

        # validate before starting
        models.decode(strict_json({"task_ids": ["any"], **edits}), models.EditTasks)
        return await self._start(
            request, "edit", self._selected_batches(request, selection, ("waiting", "ready")), apply_batch
        )

    async def undo(self, request: PageRequest, change_id: str) -> Progress:
        """Undo a bulk change. Tasks that a worker has started since the change are left as they are."""

        async def apply_batch(progress: Progress, batch: list[str]) -> None:
            label, *task_ids = batch  # see `_affected_batches`
            if label == _CANCELLED:
                await self._requeue(request, progress, task_ids)
            elif label == _DISMISSED:
                undismiss = models.DismissTasks(task_ids=task_ids, dismissed=False)
                await self._write(request, progress, "dismiss_tasks", undismiss)
            elif label == _EDITED:
                restore = models.EditTasks(task_ids=task_ids, undo=change_id)
                await self._write(request, progress, "edit_tasks", restore)
            else:
                cancel_new = models.CancelTasks(
                    task_ids=task_ids, reason=f"undone: {change_id}", unstarted=True
                )
                await self._write(request, progress, "cancel_tasks", cancel_new)

        await self._actions.engine.submit(ui_changes.mark_undone, change_id)
        return await self._start(request, "undo", self._affected_batches(request, change_id), apply_batch)

    async def _write(self, request: PageRequest, progress: Progress, operation: str, params: Any) -> Any:
        """Run a bulk operation on one batch, add its result to `progress` and return the result."""
        result = await self._actions.write(request, operation, params)
        progress.change_id = progress.change_id or result.change_id
        progress.done += len(getattr(result, _CHANGED_FIELD[operation]))
        progress.passed_over += len(result.passed_over)
        progress.why = next(iter(result.passed_over.values()), progress.why)
        return result

    async def _start(
        self,
        request: PageRequest,
        verb: str,
        batches: AsyncIterator[list[str]],
        apply_batch: Callable[[Progress, list[str]], Coroutine[Any, Any, None]],
    ) -> Progress:
        runtime = self._actions.runtime
        progress = Progress(runtime.new_id("p_"), verb, request.caller.key_id, runtime.now_us())

        async def run() -> None:
            try:
                async for batch in batches:
                    await apply_batch(progress, batch)
            except TesseraError as error:
                progress.problem = error.detail
            except Exception:
                log.exception("bulk change failed")
                progress.problem = "internal error; see the service log"
            finally:
                progress.running = False

        work = self._in_background(run())
        if not await self._wait_and_save(work, progress):
            self._in_background(self._keep_saving(work, progress))
        return progress

    def _in_background(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task

    async def _wait_and_save(self, work: asyncio.Task[None], progress: Progress) -> bool:
        """Wait briefly for a change, and store its progress. Return True if the change has ended."""
        ended, _ = await asyncio.wait([work], timeout=WAIT_SECONDS)
        try:
            await self._actions.engine.submit(ui_changes.save_ui_change, replace(progress))
        except TesseraError as error:
            log.warning("could not save the progress of a bulk change: %s", error)
            if ended:
                raise  # the user would otherwise see neither a result nor an error
        return bool(ended)

    async def _keep_saving(self, work: asyncio.Task[None], progress: Progress) -> None:
        with suppress(TesseraError):
            while not await self._wait_and_save(work, progress):
                pass

    async def _selected_batches(
        self,
        request: PageRequest,
        selection: models.TaskFilter | Sequence[str],
        states: Sequence[str],
        *,
        unresolved: bool = False,
    ) -> AsyncIterator[list[str]]:
        """Yield the ids of the selected tasks, in batches small enough for one transaction each.

        If `unresolved` is True and the selection is a filter, tasks that were already requeued or dismissed
        are skipped. All ids are collected before the first batch is yielded, because changing one task can
        make other tasks stop matching the filter.
        """
        if not isinstance(selection, models.TaskFilter):
            for batch in _split(selection):
                yield batch
            return
        fields = {name: getattr(selection, name) for name in models.TaskFilter.__struct_fields__}
        fields["unresolved"] = unresolved or selection.unresolved
        selected_ids: list[str] = []
        for state in [selection.state] if selection.state is not None else states:
            after: str | None = None
            while True:
                params = models.FindTasks(
                    **{**fields, "state": state}, limit=TASKS_PER_CHANGE_MAX, after=after
                )
                page: models.FoundTasks = await self._actions.read(request, FIND_ONCE, params)
                selected_ids += [task.task_id for task in page.tasks]
                after = page.next
                if after is None:
                    break
        if selection.state == "cancelled":
            selected_ids.reverse()  # oldest first, so that successors keep their order in the queue
        for batch in _split(selected_ids):
            yield batch

    async def _affected_batches(self, request: PageRequest, change_id: str) -> AsyncIterator[list[str]]:
        """Yield the tasks that a bulk change affected, as lists of the form `[label, id, id, ...]`.

        The label says what happened to the tasks: they were created, cancelled, dismissed or edited.
        """
        beyond = 0
        while True:
            params = models.AskChange(change_id=change_id, beyond=beyond)
            part: models.Change = await self._actions.read(request, "change", params)
            for batch in _split([*part.requeued.values()]):
                yield [_NEW, *batch]
            if part.cancelled:
                yield [_CANCELLED, *part.cancelled]
            for batch in _split(part.dismissed):
                yield [_DISMISSED, *batch]
            for batch in _split(part.edited):
                yield [_EDITED, *batch]
            if part.next is None:
                return
            beyond = part.next


_CANCELLED = "cancelled"
_DISMISSED = "dismissed"
_EDITED = "edited"
_NEW = "new"


def _split(task_ids: Sequence[str]) -> list[list[str]]:
    size = TASKS_PER_CHANGE_MAX
    return [list(task_ids[start : start + size]) for start in range(0, len(task_ids), size)]
