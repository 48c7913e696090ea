"""`/admin/tasks`: tasks found by what became of them, and changed one, some or all at a time."""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl

from msgspec.structs import replace

from tessera import models
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.exact_json import document
from tessera.core.limits import TASKS_SHOWN_MAX
from tessera.core.names import EFFECT_CLASSES
from tessera.core.timestamps import rfc3339
from tessera.core.typed_times import seconds
from tessera.service.answers import Answer
from tessera.service.pages.changes import UNFINISHED, Changes, Progress
from tessera.service.pages.spans import SPANS, since
from tessera.service.pages.templates_rendering import path_of
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, elsewhere, refuse_fields
from tessera.triage.full_pages import extended, is_short

_FILTERS: Final = (
    "queue", "state", "kind", "effect_class", "worker", "error", "text", "cause", "unresolved",
    "min_priority", "max_priority",
)  # fmt: skip
SORTS: Final = {
    "newest": "newest first",
    "oldest": "oldest first",
    "changed": "last changed first",
    "priority": "highest priority first",
}
SCANS_MAX: Final = 10  # of 10,000 tasks each. An open page repeats its search every few seconds.
_HERE: Final = "/admin/tasks"
_PLACE: Final = re.compile(r"/admin(?:/tasks(?:/[A-Za-z0-9_.:%-]+)?)?\Z")  # where buttons for changes stand
_FIELDS: Final = (*_FILTERS, "within", "sort", "after", "change")


class Tasks:
    """The list of tasks, and what is done with it."""

    def __init__(self, desk: PageActions, watch: Watch, changes: Changes) -> None:
        self._desk, self._watch, self._changes = desk, watch, changes

    async def show(self, visit: Visit) -> Answer:
        """The tasks that a filter means, newest first. A filter that means nothing is told above its form."""
        refuse_fields(visit.fields, *_FIELDS)
        given = {name: value for name, value in visit.fields.items() if value}
        wrong, status = None, HTTPStatus.OK
        nothing = rfc3339(self._desk.runtime.now_us())
        found = models.FoundTasks(tasks=[], as_of=nothing, looked=0, next=None)
        total = changeable = models.TaskCount(count=0, looked=0, next=None)
        try:
            which = self._which(given)
            limit = {"limit": str(TASKS_SHOWN_MAX), "after": given.get("after", "")}
            limit["sort"] = given.get("sort", "newest")
            ask = models.convert({**which, **limit}, models.FindTasks)
            found, scans = await self._find(visit, ask)
            if found.next is None and not ask.after and ask.sort in ("newest", "oldest"):  # all are shown
                total = models.TaskCount(count=len(found.tasks), looked=found.looked, next=None)
            else:
                total = await self._count(visit, which, scans)
            changeable = await self._changeable(visit, which, total, scans)
        except (InvalidRequest, NotFound) as refusal:
            wrong, status = refusal.detail, HTTPStatus(refusal.status)
        here = {name: value for name, value in given.items() if name != "change"}
        older = None if found.next is None else path_of("admin", "tasks", **{**here, "after": found.next})
        return await self._watch.page(
            visit,
            "tasks.html",
            status,
            found=found,
            total=total,
            changeable=changeable,
            given=given,
            wrong=wrong,
            now=found.as_of,
            this=path_of("admin", "tasks", **here),
            spans=SPANS,
            effects=EFFECT_CLASSES,
            sorts=SORTS,
            told=self._changes.told(visit, given.get("change")),
            shown=[name for name in here if name not in ("text", "after", "state", "sort")],
            others={name: value for name, value in here.items() if name not in ("state", "after")},
            following=older,
        )

    async def _find(self, visit: Visit, ask: models.FindTasks) -> tuple[models.FoundTasks, int]:
        """Search until the page is full. Returns it with the number of scans that this took."""
        page, scans = await self._desk.look(visit, "find_tasks", ask), 1
        while is_short(page, ask.limit) and scans < SCANS_MAX:
            rest = replace(ask, limit=ask.limit - len(page.tasks), after=page.next)
            page, scans = extended(page, await self._desk.look(visit, "find_tasks", rest)), scans + 1
        return page, scans

    async def _count(self, visit: Visit, which: dict[str, str], scans: int) -> models.TaskCount:
        ask = models.convert(which, models.CountTasks)
        total = models.TaskCount(count=0, looked=0, next=None)
        for _ in range(scans):
            part = await self._desk.look(visit, "count_tasks", replace(ask, beyond=total.next))
            total = replace(part, count=total.count + part.count, looked=total.looked + part.looked)
            if total.next is None:
                break
        return total

    async def _changeable(
        self, visit: Visit, which: dict[str, str], total: models.TaskCount, scans: int
    ) -> models.TaskCount:
        """How many of those that a filter means can still be changed: of dead and cancelled ones those whose
        work does not go on, of others those that have not ended.
        """
        state = which.get("state")
        if not visit.caller.admin or not total.count or state in (*UNFINISHED, "done"):
            return total
        if state is not None:
            return await self._count(visit, {**which, "unresolved": "true"}, scans)
        parts = [await self._count(visit, {**which, "state": one}, scans) for one in UNFINISHED]
        return models.TaskCount(
            count=sum(part.count for part in parts),
            looked=sum(part.looked for part in parts),
            next=next((part.next for part in parts if part.next), None),
        )

    async def change(self, visit: Visit) -> Answer:
        """Requeue, cancel, dismiss or edit tasks: the picked ones, or all that the page's filter means."""
        act, _, every = visit.told("act").partition("-")
        which: models.TaskFilter | list[str] = visit.form.get("task", [])
        if every:
            given = {name: visit.told(name) for name in (*_FILTERS, "within") if visit.told(name)}
            which = models.convert({**self._which(given), "until": visit.told("until")}, models.TaskFilter)
        elif not which:
            raise InvalidRequest("no task was picked")
        if act == "requeue":
            progress = await self._changes.requeue(visit, which)
        elif act == "dismiss":
            progress = await self._changes.dismiss(visit, which)
        elif act == "cancel":
            reason = visit.told("reason").replace("\r\n", "\n").strip()
            if not reason:
                raise InvalidRequest("say why: the reason stays with the tasks")
            progress = await self._changes.cancel(visit, which, reason)
        elif act == "edit":
            progress = await self._changes.edit(visit, which, _terms(visit))
        else:
            raise InvalidRequest("act: requeue, cancel, dismiss or edit")
        return self._back(visit, progress)

    async def undo(self, visit: Visit) -> Answer:
        """Take back what a change has done."""
        ask = models.convert({"change_id": visit.named["change_id"]}, models.AskChange)
        return self._back(visit, await self._changes.undo(visit, ask.change_id))

    def _which(self, given: dict[str, str]) -> dict[str, str]:
        """The filter as the verbs take it."""
        which: dict[str, str] = {name: given[name] for name in _FILTERS if name in given}
        begin = since(given.get("within"), self._desk.runtime.now_us())
        return which if begin is None else {**which, "since": begin}

    def _back(self, visit: Visit, progress: Progress) -> Answer:
        """The page that the form stood on, which tells how far the change is."""
        self._watch.forget(visit)
        place, _, query = visit.told("next").partition("?")
        if not _PLACE.match(place):
            place = "/admin"
        fields = {name: value for name, value in parse_qsl(query) if name in _FIELDS and place == _HERE}
        return elsewhere(place + path_of(**{**fields, "change": str(progress.number)}).removeprefix("/"))


def _terms(visit: Visit) -> dict[str, object]:
    """What a form changes of tasks. What is empty stays as it is."""
    given = {
        name: visit.told(f"new_{name}").strip() for name in ("priority", "queue", "delay", "end", "brief")
    }
    terms: dict[str, object] = {}
    try:
        if given["priority"]:
            terms["priority"] = int(given["priority"])
        if given["delay"]:
            terms["delay_seconds"] = seconds(given["delay"])
        if given["end"]:
            terms["cancel_after_seconds"] = seconds(given["end"])
        if given["brief"]:
            terms["brief"] = document(given["brief"])
    except ValueError as error:
        raise InvalidRequest(f"this cannot be read: {error}") from error
    if given["queue"]:
        terms["queue"] = given["queue"]
    if not terms:
        raise InvalidRequest("say what to change")
    return terms
