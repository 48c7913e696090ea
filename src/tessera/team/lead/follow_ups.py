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
from tessera.changes import attachments, steering
from tessera.changes.assignments import Assignment, Attachment, Merge
from tessera.changes.change import Ending, Phase
from tessera.changes.events import Redirected
from tessera.changes.git_history.branches import Branches
from tessera.changes.lookups import newest_change
from tessera.changes.models import StoredChange
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import attempts, new_tasks
from tessera.team.lead.attaching import Gathered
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
_LACKING: Final = " The {} is not available there, so it uses its own."


class _Destination(NamedTuple):
    recipient: str  # empty if it stays the same
    model: str
    effort: str
    remark: str = ""


class Sent(NamedTuple):
    """The task that has received a message, and the remarks for the lead."""

    task_id: str
    remarks: list[str]


def send(session: JoinedSession, request: Tell, gathered: Gathered, runtime: Runtime) -> Sent:
    """Send a message and its files, which may move its task to another agent or branch."""
    store = session.store()
    destination = _destination(session, request.to, newest_change(store, request.task_id).change.assignment)
    recipient = destination.recipient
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
            assignment = _assignment(session, found, request.text, place, gathered.attachments)
            assignment = replace(assignment, model=destination.model, effort=destination.effort)
            # After a commit, the title is the subject of the next one.
            title = "" if found.change.ending is Ending.UNCHANGED else title_of(request.text)
            event = Redirected(message, assignment=assignment, recipient=recipient or None, title=title)
            if task_id := _redirected(store, found, event):
                attachments.send(store, task_id, gathered.files)
                sent = _MOVED + destination.remark if request.to else "Sent. The conversation continues."
                renamed = [] if task_id == request.task_id else [f"The work continues as task {task_id}."]
                return Sent(task_id, [sent, *renamed, *new_tasks.remarks_on_files(assignment)])
        else:
            _require_approval_if_planning(session, merge)
            with suppress(InvalidState):  # its agent has just finished
                attachments.send(store, found.task.task_id, gathered.files)
                delivery = steering.tell(store, found.task.task_id, message, session.name)
                return Sent(found.task.task_id, [delivery, *([_GONE] if is_gone else [])])
        runtime.sleep(RETRY_SECONDS)
    raise InvalidState("its agent is just finishing, so the message was not sent", next="Call tell again.")


def _redirected(store: Tessera, found: StoredChange, event: Redirected) -> str | None:
    """Begin another round, and return its task's id. Return None if it is just landing or being sent back."""
    with suppress(InvalidState):
        return steering.redirect(store, found, event)
    return None


def _destination(session: JoinedSession, to: str | None, earlier: Assignment) -> _Destination:
    """Return who does the next round. A new recipient keeps as much of the model and effort as it has."""
    model = earlier.model
    effort = earlier.effort
    if not to:
        return _Destination("", model, effort)
    starter = session.starter
    destination = _Destination(starter.recipient(to), "", "")
    lacking = ""
    if model:
        try:
            destination = _Destination(*starter.choose(to, model, None), "")
        except InvalidRequest:
            lacking = _LACKING.format(f"model {model}")
            model = ""
    if effort:
        try:
            destination = _Destination(*starter.choose(to, model, effort), effort)
        except InvalidRequest:
            lacking += _LACKING.format(f"effort {effort}")
    return destination._replace(remark=lacking and f"{lacking} Tell the user.")


def _assignment(
    session: JoinedSession, found: StoredChange, text: str, place: Place | None, added: tuple[Attachment, ...]
) -> Assignment:
    """Return the assignment of the next round. A change keeps its reviewer, its approval and its files."""
    earlier = found.change.assignment
    attached = tuple({each.path: each for each in (*earlier.attachments, *added)}.values())
    if place is None:
        snapshot = session.starter.prepare("read", text, attached=attached)
        return replace(snapshot, runs_after_failures=earlier.runs_after_failures, attachments=attached)
    fresh = session.starter.prepare("change", text, place, attached).merge
    merge = replace(
        earlier.merge,
        **{name: getattr(fresh, name) for name in ("target", "base", "last_rename", "missing", "ignored")},
        needs_approval=earlier.merge.needs_approval or session.is_read_only(),
    )
    return replace(earlier, merge=merge, attachments=attached)


def _require_approval_if_planning(session: JoinedSession, merge: Merge | None) -> None:
    if merge and not merge.needs_approval and session.is_read_only():
        raise Forbidden(
            "you are in a plan or read-only mode, and this change would land without the user's approval",
            next="Call again after the user has left that mode, or cancel the task.",
        )
