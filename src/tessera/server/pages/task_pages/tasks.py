"""The task list at `/admin/tasks`, with search, filters and bulk actions.

One search *scan* examines a limited number of tasks, so a page may need several. A *dead* task has failed
permanently. It is *unresolved* until someone requeues (retries) or dismisses it.
"""

from __future__ import annotations

import re
from collections import Counter
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl

from msgspec.structs import replace

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.core.names import EFFECT_CLASSES
from tessera.core.states import STATES
from tessera.core.timestamps import parse_time, rfc3339
from tessera.monitoring.triage.paging import extended, is_short
from tessera.monitoring.triage.search import GROUPS_MAX, count_once, find_top_level
from tessera.monitoring.triage.ui_changes import Progress
from tessera.monitoring.triage.ui_queries import Details, list_details, word_pattern
from tessera.server.http.responses import Response
from tessera.server.pages.monitoring.attention import read_agents, totals_by_state
from tessera.server.pages.page_request import PageRequest, check_query, redirect
from tessera.server.pages.rendering import path_of
from tessera.server.pages.statistics import SPANS, start_of_range
from tessera.server.pages.task_pages import task_edits
from tessera.server.pages.task_pages.bulk_changes import FIND_ONCE, UNFINISHED
from tessera.server.pages.task_pages.retry_choice import RetryHandlers, chosen_start
from tessera.server.pages.task_pages.team_board import change_states

TASKS_SHOWN_MAX: Final = 50  # tasks per page of /admin

_DETAILS = Guarded(list_details, None)
_TOP_LEVEL = Guarded(find_top_level, None)
_COUNT_ONCE = Guarded(count_once, None)
_FILTERS: Final = (
    "queue", "state", "kind", "effect_class", "worker", "error", "text", "cause", "unresolved",
    "min_priority", "max_priority", "labels",
)  # fmt: skip
SORTS: Final = {
    "newest": "newest first",
    "oldest": "oldest first",
    "changed": "recently updated first",
    "priority": "highest priority first",
}
# The scans of 10,000 tasks that a page makes: at first, at first for words, and when asked to go further.
SCANS = 2
TEXT_SCANS = 1
FURTHER_SCANS = 10
_HERE: Final = "/admin/tasks"
_RETURN_PATH: Final = re.compile(r"/admin(?:/tasks(?:/[A-Za-z0-9_.:%-]+)?)?\Z")  # pages with bulk actions
_TIMES: Final = ("within", "since", "before")
_FIELDS: Final = (*_FILTERS, *_TIMES, "sort", "after", "change", "children", "history")


class Tasks(RetryHandlers):
    """Handlers for the task list and its bulk actions."""

    async def show(self, request: PageRequest) -> Response:
        """List the tasks that match the filter. An invalid filter is reported next to the form."""
        check_query(request.fields, *_FIELDS, "further")
        query = {name: value for name, value in request.fields.items() if value}
        has_history = "history" in query  # whether earlier tries and dismissed failures are listed
        if query.get("state") == "dead" and not has_history:
            query.pop("unresolved", None)  # implied
        goes_further = bool(query.pop("further", None))
        scans_max = FURTHER_SCANS if goes_further else TEXT_SCANS if "text" in query else SCANS
        stopped = False  # whether the search reached its limit before the page was full
        is_folded = False  # whether children are left to their parents' rows
        is_complete = False  # whether the page has all matches, in every state
        form_error = None
        status = HTTPStatus.OK
        now = rfc3339(self._actions.runtime.now_us())
        page = models.FoundTasks(tasks=[], as_of=now, looked=0, next=None)
        total = changeable = models.TaskCount(count=0, looked=0, next=None)
        counts: dict[str, int] = {}
        try:
            filters = await self._filters(request, query)
            # Whether the queues' stored counters can give the total, without a scan.
            has_counters = filters.keys() <= {"queue", "state", "as_shown"} and not has_history
            if query.get("state") == "dead" and not has_history:
                filters["unresolved"] = "true"
            paging = {"limit": str(TASKS_SHOWN_MAX), "after": query.get("after", "")}
            paging["sort"] = query.get("sort", "newest")
            params = models.convert({**filters, **paging}, models.FindTasks)
            scans = 0
            if has_counters and not params.state and params.sort == "newest" and "children" not in query:
                page, is_folded = await self._actions.read(request, _TOP_LEVEL, params)
                scans = 1
                if is_folded and not page.tasks and not params.after:  # a first page is never left empty
                    query["children"] = "1"
                    is_folded = False
                    scans = 0
            if not scans:
                page, scans = await self._find(request, params, scans_max, has_history=has_history)
            stopped = is_short(page, params.limit)
            if has_counters:
                counts = await self._counts(request, filters.get("queue"))
                count = counts[params.state] if params.state else sum(counts.values())
                total = models.TaskCount(count=count, looked=count, next=None)
            elif stopped or (goes_further and params.after):  # a count would only repeat the search
                rest = page.next or params.after
                total = models.TaskCount(count=len(page.tasks), looked=page.looked, next=rest)
            elif page.next is None and not params.after and params.sort in ("newest", "oldest"):
                # All matches fit on this page, so they need no separate count.
                total = models.TaskCount(count=len(page.tasks), looked=page.looked, next=None)
                is_complete = params.state is None
            else:
                total = await self._count(request, filters, scans, has_history=has_history)
            changeable = await self._changeable(request, filters, total, scans_max if goes_further else scans)
        except (InvalidRequest, NotFound) as error:
            form_error = (await self._attention.suggest_queue(request, error)).detail
            status = HTTPStatus(error.status)
        current_query = {name: value for name, value in query.items() if name != "change"}
        next_query = {"after": page.next, "further": "1" if stopped else None}
        next_page = (
            None if page.next is None else path_of("admin", "tasks", **{**current_query, **next_query})
        )
        words = query.get("text", "").split()
        words_not_in_title = {
            task.task_id: [word for word in words if word.casefold() not in task.title.casefold()]
            for task in page.tasks
        }
        details = (
            await self._actions.read(request, _DETAILS, words_not_in_title) if words_not_in_title else {}
        )
        shown_states = {task.task_id: _shown_state(task, details.get(task.task_id)) for task in page.tasks}
        if is_complete and not has_history:
            counts = dict.fromkeys(STATES, 0) | Counter(shown_states.values())
        teams = (await self._attention.summary(request)).teams
        current = [task.task_id for task in page.tasks if teams and not task.requeued_as]
        return await self._attention.page(
            request,
            "tasks.html",
            status,
            is_folded=is_folded,
            found=page,
            details=details,
            shown_states=shown_states,
            change_states=await change_states(self._actions, request, current),
            searched=word_pattern(words),
            counts=counts,
            total=total,
            changeable=changeable,
            given=query,
            form_error=form_error,
            now=page.as_of,
            this=path_of("admin", "tasks", **current_query),
            spans=SPANS,
            effects=EFFECT_CLASSES,
            sorts=SORTS,
            bulk_change=await self._changes.find(request, query.get("change")),
            active_filters={
                name: path_of("admin", "tasks", **{**current_query, name: None, "after": None})
                for name in current_query
                if name not in ("text", "after", "state", "sort")
            },
            others={name: value for name, value in current_query.items() if name not in ("state", "after")},
            next_page=next_page,
            stopped=stopped,
            goes_further=goes_further,
        )

    async def _find(
        self, request: PageRequest, params: models.FindTasks, scans_max: int, *, has_history: bool
    ) -> tuple[models.FoundTasks, int]:
        """Repeat the task search until the page is full. Return the page and the number of searches made.

        The page may be short if the matches run out or `scans_max` searches have been made.
        """
        find = "find_tasks" if has_history else FIND_ONCE
        page = await self._actions.read(request, find, params)
        scans = 1
        while is_short(page, params.limit) and scans < scans_max:
            rest = replace(params, limit=params.limit - len(page.tasks), after=page.next)
            page = extended(page, await self._actions.read(request, find, rest))
            scans += 1
        return page, scans

    async def _counts(self, request: PageRequest, queue: str | None) -> dict[str, int]:
        """Return the number of tasks in each state, from the queues' counters instead of a scan."""
        summary = await self._attention.summary(request, refresh=True)
        queues = {name: health for name, health in summary.health.queues.items() if queue in (None, name)}
        return totals_by_state(queues) | {"dismissed": sum(summary.dismissed[name] for name in queues)}

    async def _count(
        self, request: PageRequest, filters: dict[str, str], scans: int, *, has_history: bool = False
    ) -> models.TaskCount:
        count = "count_tasks" if has_history else _COUNT_ONCE
        params = models.convert(filters, models.CountTasks)
        total = models.TaskCount(count=0, looked=0, next=None)
        for _ in range(scans):
            part = await self._actions.read(request, count, replace(params, beyond=total.next))
            total = replace(part, count=total.count + part.count, looked=total.looked + part.looked)
            if total.next is None:
                break
        return total

    async def _changeable(
        self, request: PageRequest, filters: dict[str, str], total: models.TaskCount, scans: int
    ) -> models.TaskCount:
        """Count the tasks that match `filters` and that a bulk action can change.

        Without a state filter, only unfinished tasks count. With a filter for dead or cancelled tasks, a task
        counts unless a user has already requeued it or dismissed it (marked it as handled).
        """
        state = filters.get("state")
        if not request.caller.admin or not total.count or state in (*UNFINISHED, "done"):
            return total
        if state is not None:
            return await self._count(request, {**filters, "unresolved": "true"}, scans)
        parts = [
            await self._count(request, {**filters, "state": unfinished}, scans) for unfinished in UNFINISHED
        ]
        return models.TaskCount(
            count=sum(part.count for part in parts),
            looked=sum(part.looked for part in parts),
            next=next((part.next for part in parts if part.next), None),
        )

    async def change(self, request: PageRequest) -> Response:
        """Requeue, cancel, dismiss or edit the selected tasks, or all tasks that match the filter."""
        action, _, applies_to_all = request.form_value("act").partition("-")
        selection: models.TaskFilter | list[str] = request.form.get("task", [])
        consequences: list[models.TaskFilter] = []  # the groups that followed from the filter's cause
        if applies_to_all:
            query = {
                name: request.form_value(name) for name in (*_FILTERS, *_TIMES) if request.form_value(name)
            }
            filters = await self._filters(request, query)
            end_times = [request.form_value("until"), *([filters["until"]] if "until" in filters else [])]
            filters["until"] = min(end_times, key=_instant)
            selection = models.convert(filters, models.TaskFilter)
            consequences = [
                models.convert({**filters, "cause": cause}, models.TaskFilter)
                for cause in dict.fromkeys(request.form_value("consequences").split()[:GROUPS_MAX])
            ]
        elif not selection:
            raise InvalidRequest("select at least one task")
        if action == "requeue":
            task_ids = await self._changes.unresolved(request, selection, *consequences)
            if choice := await self._retry_choice(request, task_ids):
                return choice
            progress = await self._changes.requeue(request, task_ids, **chosen_start(request))
        elif action == "dismiss":
            progress = await self._changes.dismiss(request, selection, *consequences)
        elif action in ("cancel", "edit"):
            return await self._change_with_details(request, action, selection)
        else:
            raise InvalidRequest("the action must be requeue, cancel, dismiss or edit")
        return self._redirect_back(request, progress)

    async def _change_with_details(
        self, request: PageRequest, action: str, selection: models.TaskFilter | list[str]
    ) -> Response:
        """Cancel or edit tasks. A second form asks for the reason or the new values, if they are missing.

        A checkbox belongs to only one form, so the list's form has only the selection and the buttons.
        """
        listed = selection if isinstance(selection, list) and action == "edit" else []
        views = [
            await self._actions.read(request, "task", models.convert({"task_id": task_id}, models.AskTask))
            for task_id in (listed if len(listed) <= TASKS_SHOWN_MAX else [])
        ]
        present = task_edits.present_values(views)
        details = [name for name in request.form if name == "reason" or name.startswith("new_")]
        status: int = HTTPStatus.OK
        if details:
            try:
                return self._redirect_back(request, await self._apply(request, action, selection, present))
            except TesseraError as error:
                if not request.form_value("follows_up"):
                    raise
                request.refuse(error.detail)
                status = error.status
        return await self._attention.page(
            request,
            "bulk_form.html",
            status,
            action=action,
            applies_to_all=isinstance(selection, models.TaskFilter),
            present=present,
            fields={
                name: request.form[name] for name in request.form if name not in (*details, "follows_up")
            },
        )

    async def _apply(
        self,
        request: PageRequest,
        action: str,
        selection: models.TaskFilter | list[str],
        present: dict[str, str],
    ) -> Progress:
        """Start to cancel or edit tasks. Raise an error if none was changed, so that the form is kept."""
        if action == "edit":
            touched = {
                name: values for name, values in request.form.items() if not request.is_untouched(name)
            }
            edits = task_edits.edits(touched, present, self._actions.runtime.now_us())
            progress = await self._changes.edit(request, selection, edits)
        else:
            progress = await self._changes.cancel(request, selection, request.cancel_reason())
        if not (progress.running or progress.done) and (why := progress.problem or progress.why):
            raise InvalidRequest(why)
        return progress

    async def undo(self, request: PageRequest) -> Response:
        """Undo a bulk change."""
        params = models.convert(request.path_params, models.AskChange)
        return self._redirect_back(request, await self._changes.undo(request, params.change_id))

    async def _filters(self, request: PageRequest, query: dict[str, str]) -> dict[str, str]:
        """Convert the page's query parameters to the fields of a task filter."""
        filters: dict[str, str] = {name: query[name] for name in _FILTERS if name in query}
        if "worker" in query:
            filters["worker"] = (await read_agents(self._actions, request)).full_name(query["worker"])
        if "state" in query:
            filters["as_shown"] = "true"
        start_times = [
            start_of_range(query.get("within"), self._actions.runtime.now_us()),
            query.get("since"),
        ]
        if any(start_times):
            filters["since"] = max(filter(None, start_times), key=_instant)
        if "before" in query:
            filters["until"] = rfc3339(_instant(query["before"]) - 1)
        return filters

    def _redirect_back(self, request: PageRequest, progress: Progress) -> Response:
        """Redirect to the page that submitted the form, which then shows the change's progress."""
        self._attention.invalidate(request)
        path, _, query = request.form_value("next").partition("?")
        if not _RETURN_PATH.match(path):
            path = "/admin"
        fields = {name: value for name, value in parse_qsl(query) if name in _FIELDS and path == _HERE}
        return redirect(path + path_of(**{**fields, "change": progress.progress_id}).removeprefix("/"))


def _shown_state(task: models.FoundTask, details: Details | None) -> str:
    if task.state == "dead" and details and details.has_reason:
        return "dismissed"
    return "waiting" if task.wait_reason else task.state


def _instant(stamp: str) -> int:
    return parse_time(stamp, "time") or 0
