"""The task detail page, the API keys page, and the actions that pause and resume queues.

Every action runs the same operation as the HTTP API.
"""

from __future__ import annotations

from tessera import models
from tessera.access.guard import Guarded
from tessera.access.models import KeyRef
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.core.limits import KEYS_SHOWN_MAX, NOTES_SHOWN_MAX
from tessera.core.models import ListNames
from tessera.core.states import STATE_NUMBER
from tessera.queue import dashboard_queries
from tessera.queue.models import Cancel, QueueRef, TaskRef
from tessera.queue.rows import Relative
from tessera.service.pages import reviews
from tessera.service.pages.charts import picture
from tessera.service.pages.handlers import Handlers
from tessera.service.pages.lease_history import ENDS, leases_of
from tessera.service.pages.page_request import PageRequest, check_query, redirect
from tessera.service.pages.templates_rendering import path_of
from tessera.service.pages.transcripts import RECENT, by_attempt
from tessera.service.responses import Response
from tessera.triage.task_details import About, about

_STORY = Guarded(dashboard_queries.story, None)
_ABOUT = Guarded(about, None)


class Admin(Handlers):
    """Handlers for task details, API keys and pausing queues."""

    async def task(self, request: PageRequest) -> Response:
        """Show a task with its attempts, results, related tasks and events."""
        check_query(request.fields, "since", "did", "change")
        params = dashboard_queries.TaskPageRequest(request.task_id(), _since(request.fields.get("since")))
        story: dashboard_queries.TaskPage = await self._actions.read(request, _STORY, params)
        details: About = await self._actions.read(request, _ABOUT, TaskRef(task_id=params.task_id))
        task = story.view
        this_task = Relative(
            serial=story.family.serial,
            task_id=task.task_id,
            queue=task.queue,
            kind=task.kind,
            state=STATE_NUMBER[task.state],
            parent=_parent(story),
            place=0,
        )
        family = picture(this_task, story.family.relatives, story.family.edges)
        page = {"task_id": params.task_id, "limit": str(NOTES_SHOWN_MAX)}
        notes: models.Notes = await self._actions.read(
            request, "notes", models.convert(page, models.ListNotes)
        )
        questions: models.Questions = await self._actions.read(
            request, "questions", models.convert(page, models.ListQuestions)
        )
        recent = await self._actions.read(request, RECENT, TaskRef(task_id=params.task_id))
        errors = {
            entry.result.fencing_token: entry.result.error for entry in story.results if not entry.result.ok
        }
        return await self._attention.page(
            request,
            "task.html",
            story=story,
            review_path=await reviews.path_for_task(self._actions, request, task),
            task=task,
            did=request.fields.get("did"),
            leases=leases_of(story.events),
            picture=family,
            title=details.title,
            successor_id=details.successor_id,
            costs=details.costs,
            task_progress=details.progress,
            ends=ENDS,
            errors=errors,
            died_downstream=details.died_downstream,
            transcripts=[(step, by_attempt(step.entries)) for step in recent],
            notes=notes.notes,
            questions=questions.questions,
            since=params.since,
            bulk_change=self._changes.find(request, request.fields.get("change")),
            this=path_of("admin", "tasks", task.task_id),
        )

    async def note(self, request: PageRequest) -> Response:
        """Add a note for the task's next worker."""
        params = models.AddNote(text=request.form_value("text").strip() or "?", task_id=request.task_id())
        await self._actions.write(request, "note", params)
        return redirect(path_of("admin", "tasks", params.task_id or ""))

    async def keys(self, request: PageRequest) -> Response:
        """Show a page of API keys, without their secrets."""
        check_query(request.fields, "did", "after")
        after = request.fields.get("after") or ""
        params = models.convert({"limit": str(KEYS_SHOWN_MAX), "after": after}, ListNames)
        found: models.Keys = await self._actions.read(request, "keys", params)
        now: models.Counts = await self._actions.read(request, "counts", models.AskCounts())
        next_page = None if found.next is None else path_of("admin", "keys", after=found.next)
        return await self._attention.page(
            request,
            "keys.html",
            keys=found.keys,
            now=now.as_of,
            next_page=next_page,
            back=path_of(after=after).removeprefix("/"),
            did=request.fields.get("did"),
        )

    async def cancel(self, request: PageRequest) -> Response:
        """Cancel a task and its unfinished descendants."""
        params = Cancel(task_id=request.task_id(), reason=request.form_value("reason").replace("\r\n", "\n"))
        await self._actions.write(request, "cancel", params)
        return redirect(path_of("admin", "tasks", params.task_id, did="cancelled"))

    async def requeue(self, request: PageRequest) -> Response:
        """Requeue a dead or cancelled task.

        If the form asks for it, also requeue the downstream tasks that failed because this task gave no
        result.
        """
        task_id, downstream = request.task_id(), bool(request.form_value("downstream"))
        task: models.TaskView = await self._actions.read(request, "task", models.AskTask(task_id=task_id))
        if task.state == "cancelled" or downstream:
            params = models.RequeueTasks(task_ids=[task_id], downstream=downstream)
            result: models.Requeued = await self._actions.write(request, "requeue_tasks", params)
            if not result.requeued:
                raise InvalidState(result.passed_over[task_id])
            new_id, warnings = next(iter(result.requeued.values())), result.warnings
        else:
            new: models.Successor = await self._actions.write(
                request, "requeue", models.Requeue(task_id=task_id)
            )
            new_id, warnings = new.task_id, new.warnings
        self._attention.invalidate(request)
        return redirect(path_of("admin", "tasks", new_id, did="requeued-partly" if warnings else "requeued"))

    async def pause(self, request: PageRequest) -> Response:
        """Pause a queue, so that its tasks cannot be claimed."""
        await self._actions.write(request, "pause_queue", _queue(request))
        self._attention.invalidate(request)
        return redirect(_return_path(request))

    async def resume(self, request: PageRequest) -> Response:
        """Resume a paused queue."""
        await self._actions.write(request, "resume_queue", _queue(request))
        self._attention.invalidate(request)
        return redirect(_return_path(request))

    async def revoke(self, request: PageRequest) -> Response:
        """Revoke an API key."""
        await self._actions.write(request, "revoke_key", models.convert(request.path_params, KeyRef))
        return redirect(path_of("admin", "keys", did="revoked", after=request.fields.get("after")))


def _return_path(request: PageRequest) -> str:
    """Return the path to redirect to after a form is submitted.

    The form's `next` field may choose the overview or this queue's page. Any other value leads to the queue
    list.
    """
    own = path_of("admin", "queues", request.path_params["queue"])
    return next((path for path in ("/admin", own) if request.form_value("next") == path), "/admin/queues")


def _queue(request: PageRequest) -> QueueRef:
    return models.convert({"name": request.path_params["queue"]}, QueueRef)


def _since(text: str | None) -> int | None:
    if text is None:
        return None
    if not text.isascii() or not text.isdigit() or len(text) > 15:
        raise InvalidRequest("since: must be an event sequence number")
    return int(text)


def _parent(story: dashboard_queries.TaskPage) -> int | None:
    return next(
        (relative.serial for relative in story.family.relatives if relative.task_id == story.view.parent_id),
        None,
    )
