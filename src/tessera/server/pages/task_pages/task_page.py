"""A task's page, with its outcome, input, timeline, related tasks and notes, and the pages of its steps.

A *step* is a recorded call in a durable task. A retry is stored as a new task, the *successor*. A *change* is
a coding task. A *doubt* warns that a resumed task might behave differently.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec.json import decode

from tessera import models
from tessera.access.guard import Guarded
from tessera.changes.attachments import without_files
from tessera.changes.transcripts import Recent
from tessera.changes.work import Work, work_in
from tessera.core import text_tasks
from tessera.core.errors import Forbidden, NotFound
from tessera.core.limits import MESSAGES_PER_PAGE_MAX, NOTES_SHOWN_MAX
from tessera.core.names import DEFAULT_MAILBOX, ERROR_CAUSE, LANDING_KIND, LITE, STOP_MAILBOX
from tessera.core.redaction import MARK
from tessera.core.secret_names import holds_secret
from tessera.core.states import step_interruption
from tessera.core.task_addresses import addresses_of, sender_of
from tessera.data.recall.rows import NamedFileRow
from tessera.monitoring import queue_advice
from tessera.monitoring.triage.ui_queries import About, about
from tessera.monitoring.workflows.details import AskDetails, AskHistory, History, history
from tessera.monitoring.workflows.folding import group
from tessera.monitoring.workflows.members import Workflow, counts
from tessera.queue import dashboard_queries
from tessera.queue.models import TaskRef
from tessera.server.http.responses import Response
from tessera.server.pages import diff_views
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, query_number, with_store
from tessera.server.pages.questions import reviews
from tessera.server.pages.rendering import path_of
from tessera.server.pages.stored_data import FILES_NAMED
from tessera.server.pages.task_pages import timeline
from tessera.server.pages.task_pages.team_board import change_states
from tessera.server.pages.task_pages.transcripts import RECENT, by_attempt, heading_of
from tessera.server.pages.task_pages.workflow import DETAILS, WORKFLOW, head_of

_STORY = Guarded(dashboard_queries.story, None)
_ABOUT = Guarded(about, None)
HISTORY: Final = Guarded(history, None)
LISTED_MAX: Final = 100


class TaskPage(Handlers):
    """The handler for `/admin/tasks/{task_id}`."""

    async def show(self, request: PageRequest) -> Response:
        """Show a task, beginning with its outcome."""
        check_query(request.fields, "since", "did", "change", "messages", "whole", *diff_views.QUERY)
        read = self._actions.read
        ref = TaskRef(task_id=request.task_id())
        params = dashboard_queries.TaskPageRequest(ref.task_id, query_number(request.fields, "since"))
        story: dashboard_queries.TaskPage = await read(request, _STORY, params)
        about_task: About = await read(request, _ABOUT, ref)
        history: History = await read(request, HISTORY, AskHistory(ref.task_id))
        page = {"task_id": ref.task_id, "limit": str(NOTES_SHOWN_MAX)}
        notes: models.Notes = await read(request, "notes", models.convert(page, models.ListNotes))
        question_page: models.Questions = await read(
            request, "questions", models.convert(page, models.ListQuestions)
        )
        recent: list[Recent] = await read(request, RECENT, ref)
        task = story.view
        results = [entry.result for entry in story.results]
        error = task.last_error if task.state not in ("done", "cancelled") else None
        result = results[-1] if results and (results[-1].ok or results[-1].error == error) else None
        if result and not result.ok and ERROR_CAUSE.encode() in bytes(result.output):
            result = None  # the worker wrote this output, not the handler
        traceback = _traceback(recent, task) if error else None
        earlier_errors = {
            submitted.fencing_token: submitted.error
            for submitted in results
            if submitted.error and submitted.error != error
        }
        summary = await self._attention.summary(request)
        agents = summary.agents
        latest_try = await self._latest_try(request, about_task.successor_id)
        current = latest_try["latest"] or task
        change = recent[-1].change
        heading = heading_of(recent[-1])
        changes = await change_states(self._actions, request, [current.task_id] if change else [])
        answer = latest_try["latest_result"] or result
        work = (work_in(answer.output) if answer else None) or _unlanded_work(recent[-1])
        parks = {question.park for question in question_page.questions}
        return await self._attention.page(
            request,
            "task.html",
            story=story,
            task=task,
            about=about_task,
            error=error,
            traceback=(traceback or "").strip().removesuffix(error or "").rstrip(),
            answer=answer,
            work=work,
            diff_view=await diff_views.of_work(self._actions, request, work),
            words_field=text_tasks.WORDS if text_tasks.is_text(task.labels) else None,
            sender=sender_of(task.labels),
            unhandled=await self._why_unhandled(request, task),
            is_whole=bool(request.fields.get("whole")),
            review_path=await reviews.path_for_task(self._actions, request, task),
            files=await self._files(request, task),
            history=history,
            doubted=await self._doubts(request),
            total=await read(request, "workflow_cost", models.WorkflowRef(ref.task_id)),
            rerun_of=_rerun_of(story.events),
            is_rerunnable=task.kind not in (LITE, LANDING_KIND),
            timeline=timeline.of_task(
                task.task_id,
                history,
                earlier_errors,
                lambda worker: agents.short_name(worker, task.task_id, task.queue),
                heading,
            ),
            transcripts=[
                (step, by_attempt((entry for entry in step.entries if entry.text != traceback), heading))
                for step in recent
            ],
            notes=notes.notes,
            questions=question_page.questions,
            inputs=[answer for answer in story.inputs if answer.park not in parks],
            since=params.since,
            did=request.fields.get("did"),
            bulk_change=await self._changes.find(request, request.fields.get("change")),
            this=path_of("admin", "tasks", task.task_id),
            coding=change,
            change_state=changes.get(current.task_id),
            **latest_try,
            **await self._messages(request),
            **await self._relatives(request, ref),
        )

    async def _latest_try(self, request: PageRequest, task_id: str | None) -> dict[str, Any]:
        """Return the template variables for the try that has replaced this task, and for its result."""
        latest = None
        results = []
        if task_id is not None:
            with suppress(Forbidden, NotFound):  # it is in a queue that this key cannot read
                latest = await self._actions.read(request, "task", models.AskTask(task_id=task_id))
                if latest.state == "done":
                    results = (await self._actions.read(request, "results", TaskRef(task_id))).results
        return {"latest": latest, "latest_result": results[-1] if results else None}

    async def _why_unhandled(self, request: PageRequest, task: models.TaskView) -> str:
        """Return the reason if the running workers of a queued task's queue do not take its kind."""
        if task.state != "ready" or "to" in addresses_of(task.labels):
            return ""
        unknown = await with_store(
            self._actions, request, lambda store, _: queue_advice.unknown_kinds(store, task.queue)
        )
        return queue_advice.describe_unknown([task.kind]) if task.kind in unknown else ""

    async def _files(self, request: PageRequest, task: models.TaskView) -> list[NamedFileRow]:
        if "store" not in request.caller.scopes:
            return []
        return await self._actions.read(request, FILES_NAMED, bytes(task.brief).decode())

    async def _doubts(self, request: PageRequest) -> models.Doubts | None:
        try:
            doubts: models.Doubts = await self._actions.read(
                request, "doubts", models.ListDoubts(request.task_id())
            )
        except Forbidden:  # a tenant's key cannot read steps
            return None
        return doubts

    async def _messages(self, request: PageRequest) -> dict[str, Any]:
        """Return the template variables for a page of the task's messages, by default the newest."""
        read = self._actions.read
        task_id = request.task_id()
        try:
            mail = await read(request, "task_messages", models.ListTaskMessages(task_id, limit=0))
        except (Forbidden, NotFound):  # they moved to a successor in a queue that this key cannot read
            return {"mail": None}
        last = min(query_number(request.fields, "messages") or mail.last, mail.last)
        earlier = max(0, last - MESSAGES_PER_PAGE_MAX)
        page = models.ListTaskMessages(task_id, earlier, last - earlier)
        return {
            "mail": without_files(await read(request, "task_messages", page)) if last else None,
            "earlier_messages": earlier,
            "default_mailbox": DEFAULT_MAILBOX,
            "stop_mailbox": STOP_MAILBOX,
        }

    async def _relatives(self, request: PageRequest, ref: TaskRef) -> dict[str, Any]:
        """Return the template variables for the task's workflow, dependencies, subtasks and dependents."""
        flow: Workflow = await self._actions.read(request, WORKFLOW, ref)
        start = flow.start
        head = head_of(flow)
        relatives = {
            "Depends on": group(start.dependencies),
            "Subtasks": group(start.children),
            "Needed by": group([member for member in flow.members if start in member.dependencies]),
        }
        nodes = [node for nodes in relatives.values() for node in nodes]
        named = [head, *start.ancestors, *(shown for node in nodes for shown in (node.first, *node.urgent))]
        descendants = list(start.children)
        for member in descendants:  # the list grows during the loop
            descendants += member.children
        return {
            "flow": flow,
            "head": head,
            "counts": counts(flow.members),
            "relatives": {label: nodes for label, nodes in relatives.items() if nodes},
            "subtasks_usd": sum(member.cost_usd for member in descendants),
            "fold_path": timeline.fold_path,
            "details": await self._actions.read(request, DETAILS, AskDetails(named, timed=[])),
        }


def _unlanded_work(step: Recent) -> Work | None:
    """Return the agent's latest output, which is not the task's result until the change is delivered."""
    return next(filter(None, (work_in(each.output) for each in reversed(step.rounds))), None)


def _rerun_of(events: Sequence[models.Event]) -> str | None:
    """Return the id of the task that this task runs again, which its first event records."""
    data = decode(events[0].data) if events and events[0].type == "enqueued" else None
    return data.get("rerun_of") if isinstance(data, dict) else None


def _traceback(recent: Sequence[Recent], task: models.TaskView) -> str | None:
    """Return the stored traceback of the task's last error, or None if there is none."""
    entries = [entry for step in recent if step.task.task_id == task.task_id for entry in step.entries]
    last = next((entry for entry in reversed(entries) if entry.label == "traceback"), None)
    is_current = last and (last.attempt == task.attempts or (task.last_error or "") in last.text)
    return last.text if last and is_current else None


class StepPages(Handlers):
    """Handlers for `/admin/tasks/{task_id}/steps`."""

    async def steps(self, request: PageRequest) -> Response:
        """Show a page of a task's steps on a timeline.

        The `name` query parameter filters the steps by name. In that name, `#` stands for any number, as in
        `fetch page #`.
        """
        check_query(request.fields, "name", "after")
        task_id = request.task_id()
        name = request.fields.get("name")
        params = AskHistory(task_id, query_number(request.fields, "after") or 0)
        task_history: History = await self._actions.read(request, HISTORY, params)
        steps = [
            outline
            for outline in task_history.steps
            if outline.kind == "step" and name in (None, timeline.step_pattern(outline))
        ]
        # The step after which the next page starts, or False if there is no next page.
        last = (
            steps[LISTED_MAX - 1]
            if len(steps) > LISTED_MAX
            else task_history.has_more_steps and task_history.steps[-1]
        )
        return await self._attention.page(
            request,
            "steps.html",
            task_id=task_id,
            name=name,
            timeline=timeline.Timeline([timeline.step_row(task_id, step) for step in steps[:LISTED_MAX]]),
            next_page=last and path_of("admin", "tasks", task_id, "steps", name=name, after=str(last.number)),
        )

    async def step(self, request: PageRequest) -> Response:
        """Show a step's input beside its output or error."""
        check_query(request.fields)
        task_id = request.task_id()
        number = query_number(request.path_params, "number") or 0
        params = models.ReadSteps(task_id=task_id, after=max(0, number - 1), limit=1, inputs=True)
        page: models.Steps = await self._actions.read(request, "steps", params)
        if not page.steps or page.cursor != number:
            raise NotFound("this step does not exist")
        step = page.steps[0]
        return await self._attention.page(
            request,
            "step.html",
            task_id=task_id,
            step=step,
            inputs=_named_inputs(step.input),
            interruption=step_interruption(bytes(step.detail).decode()),
        )


def _named_inputs(recorded: str | None) -> dict[str, msgspec.Raw]:
    """Split a step's input into its arguments, so that a prompt is shown with its line breaks."""
    try:
        inputs = msgspec.json.decode(recorded or "", type=dict[str, msgspec.Raw])
        secret = [name for name, value in inputs.items() if holds_secret(name, msgspec.json.decode(value))]
    except (msgspec.MsgspecError, RecursionError):  # an input may be any text
        return {}
    return inputs | dict.fromkeys(secret, msgspec.Raw(f'"{MARK}"'))  # not every client redacts them
