"""The form that adds a task from plain text, at `/admin/add-task` or on the team's board.

On a team's queue, the text becomes a coding task. Elsewhere, or if the form names a *recipient* (an agent, a
program or a worker that must take the task), it becomes an ordinary text task. If the form names a
function, that is the task's kind, and the text is its JSON input.

A coding task has the default assignment, unless the form asks for the user's review, or for a branch.
"""

from __future__ import annotations

import asyncio
import hashlib
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from tessera import models
from tessera.access.guard import Guarded
from tessera.changes.assignments import DEFAULT_MERGE, Assignment, Merge, with_assignment
from tessera.changes.destinations import CODING_KIND, Destinations, handled_kinds
from tessera.core import text_tasks
from tessera.core.canonical_json import strict_json
from tessera.core.documents.exact_numbers import exact_float
from tessera.core.errors import Forbidden, InvalidRequest
from tessera.core.locations.repository_store import Repository
from tessera.core.names import TEAM_QUEUE
from tessera.core.task_addresses import is_reserved
from tessera.monitoring.queue_advice import describe_unknown
from tessera.monitoring.triage.agent_list import PROGRAMS, AgentList
from tessera.queue.models import QueueRef
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, redirect
from tessera.server.pages.rendering import path_of
from tessera.team.started.records import Place, Records, own_agents

_HANDLED_KINDS: Final = Guarded(handled_kinds, None)


class AddTask(Handlers):
    """Handlers for the form that adds a task."""

    async def show(self, request: PageRequest) -> Response:
        """Show the empty form."""
        check_query(request.fields, "queue")
        allowed = await self._destinations(request)
        agents = (await self._attention.summary(request)).agents
        served = {queue for worker in agents.workers for queue in worker.queues}
        return await self._attention.page(
            request,
            "add_task.html",
            seen=self._actions.runtime.now_us(),
            queue=request.fields.get("queue"),
            recipients=_recipients(agents),
            has_coding=CODING_KIND in allowed.kinds.values(),
            functions=await self._actions.read(request, _HANDLED_KINDS, served),
        )

    async def add(self, request: PageRequest) -> Response:
        """Add the task and show it."""
        allowed = await self._destinations(request)
        new_queue = _new_queue(request)
        queue = new_queue or request.form_value("queue")
        recipient = await self._recipient(request)
        # The team's workers take no task that has another recipient, so that becomes a text task.
        kind = None if recipient else allowed.kinds.get(queue)
        task = _task(request, queue, kind or text_tasks.DEFAULT_KIND, recipient)
        if queue not in allowed.kinds:
            existing = (await self._attention.summary(request)).health.queues
            if not (new_queue and allowed.may_create) or queue in existing:
                raise Forbidden(f"you cannot add a task to the queue {queue}: choose another queue")
            await self._actions.write(request, "define_queue", models.DefineQueue(name=queue))
        elif not recipient and request.form_text("kind"):
            await self._check_handled(request, task.kind, queue)
        if request.form_text("branch") or request.form_value("review"):
            task = await self._assigned(request, task, is_coding=kind == task.kind == CODING_KIND)
        if queue == TEAM_QUEUE and not recipient:  # other repositories may share the store
            task = replace(task, recipient=await asyncio.to_thread(own_agents, self._actions.repository))
        added: models.Enqueued = await self._actions.write(request, "enqueue", task)
        self._attention.invalidate(request)
        if task.kind == CODING_KIND:
            board_filter = queue if request.form_value("only") else None
            return redirect(path_of("admin", "team", queue=board_filter, added=added.task_id))
        return redirect(path_of("admin", "tasks", added.task_id, did="added"))

    async def _assigned(
        self, request: PageRequest, task: models.TaskSpec, *, is_coding: bool
    ) -> models.TaskSpec:
        """Return a task with the form's branch and review. This creates the branch."""
        branch = request.form_text("branch")
        if not is_coding:
            field = "branch" if branch else "review"
            raise InvalidRequest(f"{field}: this applies only to a task in words for any agent of a team")
        words = request.form_text("text")
        merge = DEFAULT_MERGE
        if branch:
            repository = self._actions.repository
            if not (repository and request.caller.admin and task.queue == TEAM_QUEUE):
                raise InvalidRequest(f"branch: this needs the queue {TEAM_QUEUE}, and an admin key")
            merge = await asyncio.to_thread(_on_branch, repository, words, branch)
        merge = replace(merge, needs_approval=bool(request.form_value("review")), has_default_review=True)
        brief = with_assignment({text_tasks.WORDS: words}, Assignment(merge=merge))
        return replace(task, brief=msgspec.Raw(strict_json(brief)))

    async def _check_handled(self, request: PageRequest, kind: str, queue: str) -> None:
        """Refuse a function that none of the queue's running workers has."""
        handled = (await self._actions.read(request, _HANDLED_KINDS, {queue})).get(queue)
        if handled and kind not in handled:
            raise InvalidRequest(
                f"kind: in {queue}, {describe_unknown([kind])}. Enter one of: {', '.join(handled)}"
            )

    async def _destinations(self, request: PageRequest) -> Destinations:
        allowed = (await self._attention.summary(request, refresh=True)).destinations
        if not allowed:
            raise Forbidden(
                "there is no queue to which this API key may add a task in words: use another key"
            )
        return allowed

    async def _recipient(self, request: PageRequest) -> str | None:
        agents = (await self._attention.summary(request)).agents
        to = request.form_value("to")
        recipient = agents.resolve(to) if to else None
        if to and not any(recipient in names for names in _recipients(agents).values()):
            raise InvalidRequest(f"no agent or program is called {to}: choose one from the list")
        return recipient


def _on_branch(repository: Repository, words: str, branch: str) -> Merge:
    """Return the options of a change on a separate branch, as for a lead in the team's checkout."""
    from tessera.repository.git.checkout import Checkout
    from tessera.team.setup import agreed_settings
    from tessera.team.supervisor.lead_requests import describe_change

    consent, settings, _ = agreed_settings.approved(Records(repository))
    root = Path(consent.root)
    return describe_change(
        Checkout(root), root, settings.landing, words, Place(branch, uncommitted=False), ()
    )


def _recipients(agents: AgentList) -> dict[str, list[str]]:
    """Return the recipients that the form offers, under their headings."""
    programs = {*PROGRAMS, *(agent.program for agent in agents.known)}
    running = {agent.name for agent in agents.running}
    workers = {name for worker in agents.workers for name in worker.addresses if not is_reserved(name)}
    return {
        "Agents": sorted(running),
        "Any agent of a program": sorted(programs),
        "Workers": sorted(workers - programs - running),
        "Agents that are not running": sorted({agent.name for agent in agents.known} - running),
    }


def _new_queue(request: PageRequest) -> str:
    """Return the name of the queue to create, or "" if the form has none."""
    name = request.form_text("new_queue")
    if not name:
        return ""
    try:
        models.convert({"name": name}, QueueRef)
    except InvalidRequest as error:
        raise InvalidRequest(f"new_queue: {error.detail.removeprefix('name: ')}") from None
    if chosen := request.form_value("queue"):
        raise InvalidRequest(f"new_queue: the queue {chosen} is selected too. Clear one of the two")
    return name


def _arguments(text: str) -> dict[str, Any]:
    try:
        return msgspec.json.Decoder(dict[str, Any], float_hook=exact_float).decode(text)
    except InvalidRequest as error:
        raise InvalidRequest(f"text: {error.detail}") from None
    except (msgspec.MsgspecError, RecursionError):
        example = '{"order": 78}, or {} for none'
        raise InvalidRequest(f"text: enter the function's arguments as JSON, such as {example}") from None


def _task(request: PageRequest, queue: str, kind: str, recipient: str | None) -> models.TaskSpec:
    """Build the form's task. Its id is derived from the form, so submitting a form twice adds one task."""
    if not queue:
        raise InvalidRequest("choose a queue for the task")
    words = request.form_text("text")
    if function := request.form_text("kind"):
        kind = function
        fields: dict[str, Any] = {"brief": _arguments(words)}
    else:
        fields = text_tasks.fields(words)
        if kind == CODING_KIND:
            del fields["labels"]  # a team's runners read JSON
    shown = [request.form_value("form"), request.form_value("seen")]
    for name in ("needs", "after"):
        if task_ids := request.form_text(name).replace(",", " ").split():
            fields[name] = task_ids
    options = filter(None, [request.form_text("branch"), request.form_value("review")])
    submitted = strict_json(
        [*shown, *options, queue, kind, words, recipient, fields.get("needs"), fields.get("after")]
    )
    task_id = f"web-{hashlib.sha256(submitted).hexdigest()[:12]}"
    body = strict_json({"queue": queue, "kind": kind, "task_id": task_id, "recipient": recipient, **fields})
    return models.decode(body, models.TaskSpec)
