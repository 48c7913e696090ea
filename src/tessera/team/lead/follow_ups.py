"""Deliver a message from a lead to the agent that was started for its task, at any stage of that task.

The *lead* is the agent that delegated the task. If no agent works on it any more, or it must move, the
message begins another round. A task that is already delivered gets a *follow-up*, which is a new task. A
`Place` says where a change will be merged.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from tessera.api.untrusted import attributed
from tessera.changes import steering
from tessera.changes.assignments import Assignment, Merge
from tessera.changes.change import Ending, Phase
from tessera.changes.events import Redirected
from tessera.changes.git_history.branches import Branches
from tessera.changes.lookups import newest_change
from tessera.changes.models import StoredChange
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState
from tessera.core.runtime import Runtime
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import attempts, new_tasks
from tessera.team.lead.blocking_delegation import title_of
from tessera.team.lead.delegation_tools import Tell
from tessera.team.started.records import Place

TRIES_MAX: Final = 20  # a task is between two phases only for a moment, unless its worker is killed there
RETRY_SECONDS: Final = 0.25
_MOVED: Final = "Moved. The new agent starts from the last finished work, if there is any."
_GONE: Final = (
    "Its branch has been deleted or left, so it will be blocked once its agent has finished. Calling tell"
    " then moves it."
)


class Sent(NamedTuple):
    """The task that has received a message, and the remarks for the lead."""

    task_id: str
    remarks: list[str]


def send(session: JoinedSession, request: Tell, runtime: Runtime) -> Sent:
    """Send a message, which may move its task to another agent or branch."""
    store = session.store()
    model = newest_change(store, request.task_id).change.assignment.model
    recipient, model, model_remark = _destination(session, request.to, model)
    message = attributed("message", request.text, f"The AI agent {session.name}")
    branches = Branches(session.member.directory)
    for _ in range(TRIES_MAX):
        found = newest_change(store, request.task_id)
        attempts.require_not_lost(store, found)
        merge = new_tasks.merge_of(found)
        is_gone = merge is not None and branches.is_gone(merge)
        moves = recipient or (request.branch and request.branch != (merge and branches.target_of(merge)))
        has_no_agent = found.has_ended or found.change.phase is Phase.LANDING
        if moves or has_no_agent or (is_gone and found.task.state == "ready"):
            place = new_tasks.place_of_follow_up(branches, found, request.branch)
            assignment = replace(_assignment(session, found, request.text, place), model=model)
            # After a commit, the title is the subject of the next one.
            title = "" if found.change.ending is Ending.UNCHANGED else title_of(request.text)
            event = Redirected(message, assignment=assignment, recipient=recipient or None, title=title)
            with suppress(InvalidState):  # it is just landing, or has just been sent back
                task_id = steering.redirect(store, found, event)
                sent = _MOVED + model_remark if request.to else "Sent. The conversation continues."
                renamed = [] if task_id == request.task_id else [f"The work continues as task {task_id}."]
                return Sent(task_id, [sent, *renamed, *new_tasks.remarks_on_files(assignment)])
        else:
            _require_approval_if_planning(session, merge)
            with suppress(InvalidState):  # its agent has just finished
                delivery = steering.tell(store, found.task.task_id, message, session.name)
                return Sent(found.task.task_id, [delivery, *([_GONE] if is_gone else [])])
        runtime.sleep(RETRY_SECONDS)
    raise InvalidState("its agent is just finishing, so the message was not sent", next="Call tell again.")


def _destination(session: JoinedSession, to: str | None, model: str) -> tuple[str, str, str]:
    """Return the next round's new recipient, its model, and a remark if that recipient lacks `model`."""
    if not to:
        return "", model, ""
    recipient = session.starter.recipient(to)
    if not model:
        return recipient, "", ""
    try:
        return *session.starter.with_model(to, model), ""
    except InvalidRequest:
        return recipient, "", f" The model {model} is not available there, so it uses its own. Tell the user."


def _assignment(session: JoinedSession, found: StoredChange, text: str, place: Place | None) -> Assignment:
    """Return the assignment of the next round. A change keeps its reviewer and its approval."""
    earlier = found.change.assignment
    if place is None:
        return replace(session.starter.prepare("read", text), runs_after_failures=earlier.runs_after_failures)
    fresh = session.starter.prepare("change", text, place).merge
    merge = replace(
        earlier.merge,
        **{name: getattr(fresh, name) for name in ("target", "base", "last_rename", "missing", "ignored")},
        needs_approval=earlier.merge.needs_approval or session.is_read_only(),
    )
    return replace(earlier, merge=merge)


def _require_approval_if_planning(session: JoinedSession, merge: Merge | None) -> None:
    if merge and not merge.needs_approval and session.is_read_only():
        raise Forbidden(
            "you are in a plan or read-only mode, and this change would land without the user's approval",
            next="Call again after the user has left that mode, or cancel the task.",
        )
