"""One task's whole story, pausing queues, and keys. What a page does, it does by the verbs of the API."""

from __future__ import annotations

from tessera import models
from tessera.access.guard import Guarded
from tessera.access.models import KeyRef
from tessera.core.errors import InvalidRequest, InvalidState, NotFound
from tessera.core.limits import KEYS_SHOWN_MAX, NOTES_SHOWN_MAX
from tessera.core.models import ListNames
from tessera.core.states import STATE_NUMBER
from tessera.core.timestamps import rfc3339
from tessera.queue import dashboard_queries
from tessera.queue.models import Cancel, QueueRef, TaskRef
from tessera.queue.rows import Relative
from tessera.service.answers import Answer
from tessera.service.pages.changes import Changes
from tessera.service.pages.charts import picture
from tessera.service.pages.lease_history import ENDS, leases_of
from tessera.service.pages.templates_rendering import path_of
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, elsewhere, refuse_fields
from tessera.triage.about import About, about

_STORY = Guarded(dashboard_queries.story, None)
_ABOUT = Guarded(about, None)


class Admin:
    """The pages of operators."""

    def __init__(self, desk: PageActions, watch: Watch, changes: Changes) -> None:
        self._desk, self._watch, self._changes = desk, watch, changes

    async def task(self, visit: Visit) -> Answer:
        """One task's whole story."""
        refuse_fields(visit.fields, "since", "did", "change")
        ask = dashboard_queries.AskStory(_task_id(visit), _since(visit.fields.get("since")))
        story: dashboard_queries.Story = await self._desk.look(visit, _STORY, ask)
        about_it: About = await self._desk.look(visit, _ABOUT, TaskRef(task_id=ask.task_id))
        task = story.view
        itself = Relative(
            serial=story.family.serial,
            task_id=task.task_id,
            queue=task.queue,
            kind=task.kind,
            state=STATE_NUMBER[task.state],
            parent=_parent(story),
            place=0,
        )
        family = picture(itself, story.family.relatives, story.family.edges)
        page = {"task_id": ask.task_id, "limit": str(NOTES_SHOWN_MAX)}
        notes: models.Notes = await self._desk.look(visit, "notes", models.convert(page, models.ListNotes))
        asked: models.Questions = await self._desk.look(
            visit, "questions", models.convert(page, models.ListQuestions)
        )
        errors = {one.result.fencing_token: one.result.error for one in story.results if not one.result.ok}
        return await self._watch.page(
            visit,
            "story.html",
            story=story,
            task=task,
            did=visit.fields.get("did"),
            leases=leases_of(story.events),
            picture=family,
            title=about_it.title,
            goes_on=about_it.goes_on,
            costs=about_it.costs,
            told_progress=about_it.progress,
            ends=ENDS,
            errors=errors,
            died_downstream=about_it.died_downstream,
            notes=notes.notes,
            questions=asked.questions,
            since=ask.since,
            now=rfc3339(self._desk.runtime.now_us()),
            told=self._changes.told(visit, visit.fields.get("change")),
            this=path_of("admin", "tasks", task.task_id),
        )

    async def note(self, visit: Visit) -> Answer:
        """Leave a note for whoever works on the task next."""
        ask = models.AddNote(text=visit.told("text").strip() or "?", task_id=_task_id(visit))
        await self._desk.act(visit, "note", ask)
        return elsewhere(path_of("admin", "tasks", ask.task_id or ""))

    async def keys(self, visit: Visit) -> Answer:
        """A page of the keys, without their secrets."""
        refuse_fields(visit.fields, "did", "after")
        after = visit.fields.get("after") or ""
        ask = models.convert({"limit": str(KEYS_SHOWN_MAX), "after": after}, ListNames)
        found: models.Keys = await self._desk.look(visit, "keys", ask)
        now: models.Counts = await self._desk.look(visit, "counts", models.AskCounts())
        following = None if found.next is None else path_of("admin", "keys", after=found.next)
        return await self._watch.page(
            visit,
            "keys.html",
            keys=found.keys,
            now=now.as_of,
            following=following,
            back=path_of(after=after).removeprefix("/"),
            did=visit.fields.get("did"),
        )

    async def cancel(self, visit: Visit) -> Answer:
        """End a task and all under it."""
        ask = Cancel(task_id=_task_id(visit), reason=visit.told("reason").replace("\r\n", "\n"))
        await self._desk.act(visit, "cancel", ask)
        return elsewhere(path_of("admin", "tasks", ask.task_id, did="cancelled"))

    async def requeue(self, visit: Visit) -> Answer:
        """Requeue a dead or cancelled task, optionally with the tasks that died without its result."""
        task_id, downstream = _task_id(visit), bool(visit.told("downstream"))
        task: models.TaskView = await self._desk.look(visit, "task", models.AskTask(task_id=task_id))
        if task.state == "cancelled" or downstream:
            ask = models.RequeueTasks(task_ids=[task_id], downstream=downstream)
            answer: models.Requeued = await self._desk.act(visit, "requeue_tasks", ask)
            if not answer.requeued:
                raise InvalidState(answer.passed_over[task_id])
            new_id, warnings = next(iter(answer.requeued.values())), answer.warnings
        else:
            new: models.Successor = await self._desk.act(visit, "requeue", models.Requeue(task_id=task_id))
            new_id, warnings = new.task_id, new.warnings
        self._watch.forget(visit)
        return elsewhere(path_of("admin", "tasks", new_id, did="requeued-partly" if warnings else "requeued"))

    async def pause(self, visit: Visit) -> Answer:
        """Give no leases of a queue any more."""
        await self._desk.act(visit, "pause_queue", _queue(visit))
        self._watch.forget(visit)
        return elsewhere(_back(visit))

    async def resume(self, visit: Visit) -> Answer:
        """Give leases of a paused queue again."""
        await self._desk.act(visit, "resume_queue", _queue(visit))
        self._watch.forget(visit)
        return elsewhere(_back(visit))

    async def revoke(self, visit: Visit) -> Answer:
        """End a key."""
        await self._desk.act(visit, "revoke_key", models.convert({"key_id": visit.named["key_id"]}, KeyRef))
        return elsewhere(path_of("admin", "keys", did="revoked", after=visit.fields.get("after")))


def _back(visit: Visit) -> str:
    """The page of ours that the button stood on."""
    own = path_of("admin", "queues", visit.named["queue"])
    return next((path for path in ("/admin", own) if visit.told("next") == path), "/admin/queues")


def _queue(visit: Visit) -> QueueRef:
    return models.convert({"name": visit.named["queue"]}, QueueRef)


def _task_id(visit: Visit) -> str:
    task_id = visit.named["task_id"]
    if len(task_id) > 128:
        raise NotFound("no such task")
    return task_id


def _since(text: str | None) -> int | None:
    if text is None:
        return None
    if not text.isascii() or not text.isdigit() or len(text) > 15:
        raise InvalidRequest("since: a number of the log")
    return int(text)


def _parent(story: dashboard_queries.Story) -> int | None:
    return next((one.serial for one in story.family.relatives if one.task_id == story.view.parent_id), None)
