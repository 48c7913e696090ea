"""Build and continue the tasks for which a lead starts an agent."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import is_reserved, recipient_of
from tessera.features.user_tasks import acceptance
from tessera.features.user_tasks.calls import CALL, Call
from tessera.features.user_tasks.names import TEAM_QUEUE, Cause
from tessera.library import Tessera
from tessera.library.briefing.untrusted import quote
from tessera.library.user_tasks.rounds import Round
from tessera.mcp.delegation import chain_of
from tessera.models import SentTask, TaskView


def is_started(task: SentTask | TaskView) -> bool:
    """Return True if an agent is started for a task. A user's own queue may have the same name."""
    return task.queue == TEAM_QUEUE and is_reserved(recipient_of(task.labels) or "")


def fields(brief: dict[str, Any], call: Call) -> dict[str, Any]:
    """Return the fields that turn a delegated task into one on the snapshot `call`."""
    return {"queue": TEAM_QUEUE, "brief": {**brief, acceptance.REPORT: True, CALL: msgspec.to_builtins(call)}}


def require_settled(store: Tessera, after: Iterable[str]) -> None:
    """Raise `InvalidRequest` if any of these tasks may still change the files that a snapshot would have."""
    for task_id in after:
        try:
            last = chain_of(store, task_id).last
        except NotFound:
            raise InvalidRequest(
                "after: a task does not exist", next="Use ids that delegate returned."
            ) from None
        if last.state not in ENDED_STATES and not is_started(last):
            raise InvalidRequest(
                f"after: the agent would get your files as they are now, without the changes of {task_id}",
                next="Delegate this task once that one has ended.",
            )


def follow_up(store: Tessera, task_id: str, message: str, call: Call) -> None:
    """Continue the conversation of an ended task with a message, on the snapshot `call`."""
    Round.newest(store, task_id).start_next(Cause.REDO, message, {}, **{CALL: msgspec.to_builtins(call)})


def remarks(call: Call) -> list[str]:
    """Return what the lead should know about a snapshot."""
    assert call.snapshot is not None
    changes = "with your uncommitted changes" if call.snapshot.changed else "which has no uncommitted changes"
    lines = [f"The agent gets a copy of your checkout, {changes}."]
    if omitted := "\n".join(call.snapshot.omitted):
        lines.append(f"It does not get the uncommitted content of:\n{quote(omitted)}")
    return lines
