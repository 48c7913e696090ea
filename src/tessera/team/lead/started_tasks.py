"""Build the tasks for which a lead starts an agent."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec
from msgspec.structs import replace

from tessera.api.briefing.untrusted import quote
from tessera.changes import acceptance
from tessera.changes.calls import CALL, Call, Change, call_in
from tessera.changes.lookups import chain_of
from tessera.changes.names import TEAM_QUEUE, TEAM_QUEUES
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.task_addresses import is_reserved, recipient_of
from tessera.models import SentTask, TaskView
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import places
from tessera.team.lead.branches import Branches
from tessera.team.lead.delegation_tools import Delegate


def is_started(task: SentTask | TaskView) -> bool:
    """Return True for a started agent's task or its landing. A user's own queue may have the same name."""
    return task.queue in TEAM_QUEUES and is_reserved(recipient_of(task.labels) or "")


def call_for(session: JoinedSession, request: Delegate, model: str) -> Call | None:
    """Return the options of a new task on the lead's checkout, or None if it starts no agent."""
    if request.worktree != "change" and (request.review or request.ask_user or request.branch):
        raise InvalidRequest(
            "review, ask_user and branch apply only to a change",
            next='Set worktree to "change", or omit them.',
        )
    if request.worktree is None:
        if request.uncommitted:
            raise InvalidRequest("uncommitted applies only to a change", next='Set worktree to "change".')
        return None
    lander = session.starter.lander(request.review)
    place = places._place_of_request(session, request) if request.worktree == "change" else None
    call = session.starter.prepare(request.worktree, request.text, place)
    change = call.change
    if change:
        change = replace(
            change,
            lander=lander,
            needs_approval=request.ask_user or bool(request.attempts) or session.is_read_only(),
            has_default_review=not request.review,
        )
    return replace(
        call, change=change, model=model, runs_after_failures=bool(request.after and not request.needs)
    )


def started_fields(brief: dict[str, Any], call: Call) -> dict[str, Any]:
    """Return the fields that turn a delegated task into one with the options `call`."""
    report = {} if call.change else {acceptance.REPORT: True}
    return {"queue": TEAM_QUEUE, "brief": {**brief, **report, CALL: msgspec.to_builtins(call)}}


def identity_of(call: Call) -> list[Any]:
    """Return what makes the same words another task, such as other files or another branch."""
    change = call.change and (call.change.target, call.change.lander, call.change.needs_approval)
    others = (call.model, call.change and call.change.is_uncommitted)
    return [call.after, change, call.runs_after_failures, *filter(None, others)]


def require_order(session: JoinedSession, earlier: Iterable[str], call: Call | None) -> None:
    """Raise `InvalidRequest` if a new task would lack the files of an unfinished one that comes first.

    Only a change can wait for a change. A snapshot is taken now, and other tasks do not wait for landings.
    """
    for task_id in earlier:
        try:
            chain = chain_of(session.store(), task_id)
        except NotFound:
            if call is None:  # the store decides, and may accept a task that this key cannot read
                continue
            raise places._unknown_task() from None
        first = call_in(chain.tasks[-1].brief)
        if chain.has_ended or first.snapshot:
            continue
        target = Branches(session.member.directory).target_of(first.change)
        if (first.change and not _follows(call, first.change, target)) or (call and call.snapshot):
            advice = " To choose who reviews a change, set its review." if first.change else ""
            raise InvalidRequest(
                f"the agent would get your files as they are now, without the changes of {task_id}",
                next=f"Delegate this task once that one has ended.{advice}",
            )


def remarks_on_files(call: Call) -> list[str]:
    """Return what the lead should know about the files that an agent gets."""
    if call.change:
        return _remarks_on_change(call.change)
    assert call.snapshot is not None
    changes = "with your uncommitted changes" if call.snapshot.changed else "which has no uncommitted changes"
    lines = [f"The agent gets a copy of your checkout, {changes}."]
    if omitted := "\n".join(call.snapshot.omitted):
        lines.append(f"It does not get the uncommitted content of:\n{quote(omitted)}")
    return lines


def _remarks_on_change(change: Change) -> list[str]:
    approved = ", once the user has approved its diff" if change.needs_approval else ""
    if change.is_uncommitted:
        lines = [
            f"The agent continues the files on {change.target}, and its change stays uncommitted{approved}."
        ]
    elif change.base:
        lines = [
            f"Tessera commits the change to its own branch {change.target}{approved}.",
            "Do not check that out, and push it only after you have the result.",
        ]
    else:
        lines = [f"Tessera commits the change to the branch {change.target}{approved}."]
    if missing := "\n".join(change.missing):
        lines.append(f"The agent lacks your uncommitted changes to:\n{quote(missing)}")
    if missing and not (change.base or change.is_uncommitted):
        lines.append("If it edits one of these files, its change waits until yours is committed or stashed.")
    if ignored := "\n".join(change.ignored):
        lines.append(f"The agent lacks these named files, because git ignores them:\n{quote(ignored)}")
        lines.append(
            "If it needs one without secrets, send the content with tell. To give it to every agent, the"
            " user can add it to `copy` under [workspace] in swarm.toml, and run `tessera team`."
        )
    return lines


def _follows(call: Call | None, first: Change, target: str | None) -> bool:
    """Return True if a new task starts from the change `first`, which lands in the branch `target`."""
    change = call.change if call else None
    if change is None or (first.is_uncommitted and not change.is_uncommitted):
        return False
    return target in (change.target, change.base)
