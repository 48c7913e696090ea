"""The workflow view at `/admin/tasks/{task_id}/workflow`: a graph and timeline of related tasks.

Similar tasks are collapsed into a group, called a fold. Each fold links to a paged list of its tasks.
A workflow with delegated tasks is a job, which is shown as a tree with its agents' conversation.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Final

from tessera import models
from tessera.access.guard import Guarded
from tessera.changes.git_history import jobs
from tessera.changes.git_history.landed import MISSING
from tessera.core.error_causes import error_summary
from tessera.core.errors import InvalidRequest, InvalidState, NotFound
from tessera.core.limits import SECOND_US, TASKS_PER_CHANGE_MAX
from tessera.monitoring.workflows.details import AskDetails, Details, details
from tessera.monitoring.workflows.folding import Node, fold
from tessera.monitoring.workflows.job_page import AskJob, JobPage, job_page
from tessera.monitoring.workflows.jobs import STAGES
from tessera.monitoring.workflows.members import URGENCY, Member, Workflow, by_urgency, counts, workflow
from tessera.queue.models import TaskRef
from tessera.server.http.responses import Response
from tessera.server.pages import diff_views
from tessera.server.pages.page_request import PageRequest, check_query, query_number, redirect
from tessera.server.pages.questions import inbox
from tessera.server.pages.rendering import path_of
from tessera.server.pages.task_pages import timeline
from tessera.server.pages.task_pages.retry_choice import RetryHandlers, chosen_start
from tessera.server.pages.task_pages.workflow_graph import draw

WORKFLOW: Final = Guarded(workflow, None)
DETAILS: Final = Guarded(details, None)
_JOB: Final = Guarded(job_page, None)
LISTED_MAX: Final = 50
JOB_TASKS: Final = (30, 2_000)  # by default, and on request
JOB_MESSAGES: Final = (60, 2_000)
URGENT_MAX: Final = 5  # failed tasks in the summary, and as many questions


class WorkflowPage(RetryHandlers):
    """The handlers for a workflow's graph, timeline and lists, and for retrying its failures."""

    async def show(self, request: PageRequest) -> Response:
        """Show the workflow that a task belongs to, as a graph and a timeline.

        Query parameters show a list of tasks instead: `fold` lists a collapsed group, `under` lists a task's
        children, and `state` filters by state. For a job, `stage` filters the tree, `all` lists more
        tasks or messages, and `graph` selects the graph.
        """
        check_query(request.fields, "fold", "under", "state", "page", "did", "stage", "all", "graph")
        flow: Workflow = await self._actions.read(request, WORKFLOW, TaskRef(task_id=request.task_id()))
        if flow.is_job and request.fields.keys() <= {"did", "stage", "all"}:
            return await self._job(request, flow)
        nodes = await self._actions.engine.compute(partial(fold, flow.members))
        shared = {
            "flow": flow,
            "head": head_of(flow),
            "path": path_of("admin", "tasks", request.task_id(), "workflow"),
            "fold_path": timeline.fold_path,
        }
        show = self._list if request.fields.keys() - {"did", "graph"} else self._overview
        return await show(request, flow, nodes, shared)

    async def retry(self, request: PageRequest) -> Response:
        """Requeue the tasks selected in the form, and the downstream tasks that failed because of them."""
        fields: dict[str, Any] = {"task_ids": request.form.get("task", []), "downstream": True}
        params = models.convert(fields | chosen_start(request), models.RequeueTasks)
        if choice := await self._retry_choice(request, params.task_ids, downstream=True):
            return choice
        result: models.Requeued = await self._actions.write(request, "requeue_tasks", params)
        if result.passed_over and not result.requeued:
            raise InvalidState(next(iter(result.passed_over.values())))
        self._attention.invalidate(request)
        did = "retried-partly" if result.warnings or result.passed_over else "retried"
        return redirect(path_of("admin", "tasks", request.task_id(), "workflow", did=did))

    async def _job(self, request: PageRequest, flow: Workflow) -> Response:
        stage = request.fields.get("stage") or None
        if stage not in (None, MISSING, *STAGES):
            raise InvalidRequest(f"stage: must be one of {', '.join(STAGES)}")
        show_all = request.fields.get("all")
        # Index 0 (False) selects the default size, and index 1 (True) the larger one.
        sizes = JOB_TASKS[bool(stage) or show_all == "tasks"], JOB_MESSAGES[show_all == "messages"]
        ask = AskJob(flow, *sizes, "landed" if stage == MISSING else stage)
        page: JobPage = await self._actions.read(request, _JOB, ask)
        git = self._actions.git_for(request)
        page = page._replace(job=await asyncio.to_thread(jobs.checked, page.job, git))
        questions = [task.question for task in page.waiting if task.question]
        return await self._attention.page(
            request,
            "workflow_job.html",
            **page._asdict(),
            flow=flow,
            wholes=await diff_views.of_reviews(self._actions, request, questions),
            stage=stage,
            more=show_all,
            path=path_of("admin", "tasks", request.task_id(), "workflow"),
            ways=inbox.ways_to_answer,
            schema_of=inbox.schema_of,
        )

    async def _overview(
        self, request: PageRequest, flow: Workflow, nodes: list[Node], shared: dict[str, Any]
    ) -> Response:
        now = self._actions.runtime.now_us()
        causes = [member for member in flow.members if member.is_cause]
        parked = [member for member in flow.members if member.state == "parked"][:URGENT_MAX]
        urgent = [*causes[:URGENT_MAX], *parked, *(member for node in nodes for member in node.urgent)]
        named = [shared["head"], *(shown for member in urgent for shown in (member, *member.ancestors))]
        singles = [node.first for node in nodes if not node.is_fold]
        task_details: Details = await self._actions.read(request, DETAILS, AskDetails(named, singles))
        start, end = timeline.period(flow.members, now)
        rows = partial(timeline.of_nodes, nodes, task_details, shared["path"], now)
        return await self._attention.page(
            request,
            "workflow.html",
            **shared,
            details=task_details,
            nodes=nodes,
            graph=draw(nodes),
            timeline=await self._actions.engine.compute(rows),
            counts=counts(flow.members),
            seconds=(end - start) / SECOND_US,
            causes=causes[:URGENT_MAX],
            cause_count=len(causes),
            retriable=causes[:TASKS_PER_CHANGE_MAX],
            parked=parked,
            did=request.fields.get("did"),
        )

    async def _list(
        self, request: PageRequest, flow: Workflow, nodes: list[Node], shared: dict[str, Any]
    ) -> Response:
        selection = {name: request.fields.get(name) for name in ("fold", "under")}
        members = flow.members
        kinds = ""
        parent = None
        if selection["fold"]:
            member = _member(flow, selection["fold"])
            node = next(node for node in nodes if member in node.members)
            members = node.members
            kinds = node.kinds
        elif selection["under"]:
            parent = _member(flow, selection["under"])
            members = parent.children
        state = request.fields.get("state")
        page = max(1, query_number(request.fields, "page") or 1)
        if state and state not in URGENCY:
            raise InvalidRequest(f"state: must be one of {', '.join(URGENCY)}")
        matching = by_urgency(member for member in members if not state or member.state == state)
        pages = max(1, -(-len(matching) // LISTED_MAX))  # rounded up
        page = min(page, pages)
        listed = matching[(page - 1) * LISTED_MAX : page * LISTED_MAX]
        named = [
            shared["head"],
            *(member.parent for member in listed if member.parent),
            *filter(None, [parent]),
        ]
        task_details: Details = await self._actions.read(request, DETAILS, AskDetails(named, listed))
        now = self._actions.runtime.now_us()
        has_several_parents = len({candidate.parent for candidate in members}) > 1
        rows = [timeline.member_row(member, task_details, now) for member in listed]
        for member, row in zip(listed, rows, strict=True):
            done = sum(child.state == "done" for child in member.children)
            notes = [
                f"in {task_details.title(member.parent)}" if member.parent and has_several_parents else "",
                f"{done:,} of {len(member.children):,} subtasks done" if member.children else "",
                task_details.remarks.get(member.serial, "")[:200] if member.state != "dead" else "",
            ]
            row.note = " · ".join(filter(None, [*notes, row.note]))
            row.error = (
                error_summary(task_details.remarks.get(member.serial)) if member.state == "dead" else ""
            )
        return await self._attention.page(
            request,
            "workflow_list.html",
            **shared,
            details=task_details,
            heading=f"Subtasks of {task_details.title(parent)}" if parent else kinds or "All tasks",
            counts=counts(members),
            timeline=timeline.Timeline(rows),
            chosen=state,
            page=page,
            page_count=pages,
            list_path=lambda **fields: shared["path"] + path_of(**selection, **fields).removeprefix("/"),
        )


def head_of(flow: Workflow) -> Member:
    """Return the task that a workflow is named after: the top-level task with the most children.

    If several are tied, the last task wins.
    """
    roots = [member for member in flow.members if member.parent is None]
    return max(reversed(roots), key=lambda member: len(member.children))


def _member(flow: Workflow, task_id: str) -> Member:
    member = next((member for member in flow.members if task_id in (member.task_id, *member.replaced)), None)
    if member is None:
        raise NotFound("this task is not part of the workflow")
    return member
