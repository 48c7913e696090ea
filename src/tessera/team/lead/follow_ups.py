"""Deliver a message from a lead to the agent that was started for its task, at any stage of that task.

The *lead* is the agent that delegated the task. If no agent works on it any more, or it must move, the
message begins another *round*: a new task that continues the work. A `Call` holds a round's options, and a
`Place` says where its change will be merged.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.api.untrusted import attributed
from tessera.changes import steering
from tessera.changes.calls import CALL, Call, Change, call_in
from tessera.changes.git_history.branches import Branches
from tessera.changes.names import Cause
from tessera.changes.rounds import UNFINISHED, Round
from tessera.core.errors import Forbidden, IdempotencyConflict, InvalidRequest, InvalidState
from tessera.core.runtime import Runtime
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.lead import new_tasks
from tessera.team.lead.blocking_delegation import title_of
from tessera.team.lead.delegation_tools import Tell
from tessera.team.started.records import Place

TRIES_MAX: Final = 20  # a task is between two stages only for a moment, unless its worker is killed there
RETRY_SECONDS: Final = 0.25
_MOVED: Final = "Moved. The new agent starts from the last finished work, if there is any."
_GONE: Final = (
    "Its branch has been deleted or left, so it will be blocked once its agent has finished. Calling tell"
    " then moves it."
)


def send(
    session: JoinedSession,
    request: Tell,
    runtime: Runtime,
    await_task: Callable[[], None],
) -> list[str]:
    """Send a message, which may move its task to another agent or branch. Return the lead's remarks.

    `await_task` is called before a round begins, so that a crash cannot leave a result that no lead reads.
    """
    store = session.store()
    task_id = request.task_id
    text = request.text
    to = request.to
    recipient, model, model_remark = _destination(session, task_id, to)
    message = attributed("message", text, f"The AI agent {session.name}")
    branches = Branches(session.member.directory)
    for _ in range(TRIES_MAX):
        current = Round.newest(store, task_id)
        change = call_in(current.task.brief).change
        is_gone = change is not None and branches.is_gone(change)
        moves = recipient or (request.branch and request.branch != branches.target_of(change))
        if moves or current.task.state not in UNFINISHED or (is_gone and current.task.state == "ready"):
            place = new_tasks.place_of_follow_up(branches, current, request.branch)
            call = replace(_options(session, current, text, place), model=model)
            await_task()
            if _begin_round(current, text, message, call, recipient):
                sent = _MOVED + model_remark if to else "Sent. The conversation continues."
                return [sent, *new_tasks.remarks_on_files(call)]
        else:
            _require_approval_if_planning(session, change)
            with suppress(InvalidState):  # its agent has just finished
                return [steering.tell(store, task_id, message, session.name), *([_GONE] if is_gone else [])]
        runtime.sleep(RETRY_SECONDS)
    raise InvalidState("its agent is just finishing, so the message was not sent", next="Call tell again.")


def _destination(session: JoinedSession, task_id: str, to: str | None) -> tuple[str, str, str]:
    """Return the next round's new recipient, its model, and a remark if that recipient lacks the task's."""
    model = call_in(Round.newest(session.store(), task_id).task.brief).model
    if not to:
        return "", model, ""
    recipient = session.starter.recipient(to)
    if not model:
        return recipient, "", ""
    try:
        return *session.starter.with_model(to, model), ""
    except InvalidRequest:
        return recipient, "", f" The model {model} is not available there, so it uses its own. Tell the user."


def _options(session: JoinedSession, current: Round, text: str, place: Place | None) -> Call:
    """Return the options of the next round. A change keeps its reviewer and its approval."""
    call = call_in(current.task.brief)
    if call.change is None:
        return replace(session.starter.prepare("read", text), runs_after_failures=call.runs_after_failures)
    fresh = session.starter.prepare("change", text, place).change
    assert fresh is not None
    change = replace(
        call.change,
        **{name: getattr(fresh, name) for name in ("target", "base", "last_rename", "missing", "ignored")},
        needs_approval=call.change.needs_approval or session.is_read_only(),
    )
    return replace(call, change=change)


def _begin_round(current: Round, text: str, message: str, call: Call, recipient: str) -> bool:
    """Begin the next round. Return False if the merge queue has just begun one for a repair."""
    has_landed = bool(current.output(current.last).get("landed"))
    work = current.unlanded_work() if call.change else {}
    title = title_of(text) if has_landed else ""  # the subject of the further commit
    with suppress(IdempotencyConflict):
        options = {CALL: msgspec.to_builtins(call)}
        started = current.start_next(Cause.REDO, message, work, title=title, to=recipient, **options)
        return bool(started.returned["why"] == message)
    return False


def _require_approval_if_planning(session: JoinedSession, change: Change | None) -> None:
    if change and not change.needs_approval and session.is_read_only():
        raise Forbidden(
            "you are in a plan or read-only mode, and this change would land without the user's approval",
            next="Call again after the user has left that mode, or cancel the task.",
        )
