"""The web UI's page of API keys, and its forms that act on one task or one queue.

Every action runs the same operation as the HTTP API. To requeue a task is to retry it as a new task.
"""

from __future__ import annotations

import re
from typing import Final

from tessera import models
from tessera.access.models import KeyRef
from tessera.changes import cancelling
from tessera.changes.lookups import find_change
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidState
from tessera.core.models import ListNames
from tessera.queue.models import Cancel, QueueRef
from tessera.server.http.responses import Response
from tessera.server.pages.monitoring.queues import PAUSED_UNTIL
from tessera.server.pages.page_request import PageRequest, check_query, done, redirect, with_store
from tessera.server.pages.rendering import path_of
from tessera.server.pages.task_pages.retry_choice import RetryHandlers, chosen_start

KEYS_SHOWN_MAX: Final = 100  # API keys per page of /admin


class Admin(RetryHandlers):
    """Handlers that list and revoke API keys, pause and resume queues, and act on a single task."""

    async def note(self, request: PageRequest) -> Response:
        """Add a note for the task's next worker. A coding agent receives it as a message."""
        task_id = request.task_id()
        fields = {"text": request.required_text("text"), "task_id": task_id, "worker": request.user_name}
        if await with_store(self._actions, request, lambda store, _: find_change(store, task_id)):
            fields["kind"] = "message"
        await self._actions.write(request, "note", models.convert(fields, models.AddNote))
        return done(request, path_of("admin", "tasks", task_id), "Note added.")

    async def keys(self, request: PageRequest) -> Response:
        """Show a page of API keys, without their secrets."""
        check_query(request.fields, "after")
        after = request.fields.get("after") or ""
        params = models.convert({"limit": str(KEYS_SHOWN_MAX), "after": after}, ListNames)
        page: models.Keys = await self._actions.read(request, "keys", params)
        counts: models.Counts = await self._actions.read(request, "counts", models.AskCounts())
        next_page = None if page.next is None else path_of("admin", "keys", after=page.next)
        return await self._attention.page(
            request,
            "keys.html",
            keys=page.keys,
            now=counts.as_of,
            next_page=next_page,
        )

    async def cancel(self, request: PageRequest) -> Response:
        """Cancel a task and its unfinished descendants."""
        params = Cancel(task_id=request.task_id(), reason=request.cancel_reason())
        await with_store(
            self._actions, request, lambda store, _: cancelling.cancel(store, params.task_id, params.reason)
        )
        page = path_of("admin", "tasks", params.task_id)
        return done(request, page, "Cancelled the task and its unfinished subtasks.")

    async def requeue(self, request: PageRequest) -> Response:
        """Requeue a dead or cancelled task.

        The form has an option to also requeue the tasks that failed as a consequence.
        """
        task_id = request.task_id()
        downstream = bool(request.form_value("downstream"))
        task: models.TaskView = await self._actions.read(request, "task", models.AskTask(task_id=task_id))
        if choice := await self._retry_choice(request, [task_id], downstream=downstream):
            return choice
        retry_options = chosen_start(request)
        if task.state == "cancelled" or downstream:
            params = models.RequeueTasks(task_ids=[task_id], downstream=downstream, **retry_options)
            result: models.Requeued = await self._actions.write(request, "requeue_tasks", params)
            if not result.requeued:
                raise InvalidState(result.passed_over[task_id])
            new_id = next(iter(result.requeued.values()))
            warnings = result.warnings
        else:
            successor: models.Successor = await self._actions.write(
                request, "requeue", models.Requeue(task_id=task_id, **retry_options)
            )
            new_id = successor.task_id
            warnings = successor.warnings
        self._attention.invalidate(request)
        if warnings:
            return redirect(path_of("admin", "tasks", new_id, did="requeued-partly"))
        return done(request, path_of("admin", "tasks", new_id), "The task was retried.")

    async def rerun(self, request: PageRequest) -> Response:
        """Run a task again as a new task, from the step that the form names, if any."""
        fields = {"task_id": request.task_id(), "from_step": request.form_value("from_step") or None}
        params = models.decode(strict_json(fields), models.Rerun)
        new: models.Enqueued = await self._actions.write(request, "rerun", params)
        result = "Running again as this new task. The original task is unchanged."
        return done(request, path_of("admin", "tasks", new.task_id), result)

    async def set_paused(self, request: PageRequest, *, paused: bool) -> Response:
        """Pause a queue, so that its tasks cannot be claimed, or end its pauses, including a timed one."""
        queue = models.convert({"name": request.path_params["queue"]}, QueueRef)
        await self._actions.write(request, "pause_queue" if paused else "resume_queue", queue)
        if not paused and queue.name in await self._actions.read(request, PAUSED_UNTIL, None):
            await self._actions.write(request, "pause_starts", models.PauseStarts(queue.name, seconds=0))
        self._attention.invalidate(request)
        return done(request, _return_path(request), f"{'Paused' if paused else 'Resumed'} {queue.name}.")

    async def revoke(self, request: PageRequest) -> Response:
        """Revoke an API key."""
        await self._actions.write(request, "revoke_key", models.convert(request.path_params, KeyRef))
        return done(request, "/admin/keys", "API key revoked.")


def _return_path(request: PageRequest) -> str:
    """Return the path to redirect to after a form is submitted.

    The form's `next` field may choose the overview, this queue's page, or a view of the queue list. Any other
    value leads to the queue list.
    """
    if re.fullmatch(r"/admin/queues\?[a-z0-9=&-]+", request.form_value("next")):
        return request.form_value("next")
    queue_path = path_of("admin", "queues", request.path_params["queue"])
    return next(
        (path for path in ("/admin", queue_path) if request.form_value("next") == path), "/admin/queues"
    )
