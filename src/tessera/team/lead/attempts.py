"""Have several agents attempt the same change, and present their work to the lead as one choice.

The *lead* is the agent that delegates the change. The user picks one attempt, which is merged, and the others
are *dropped*.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from tessera.changes import picks
from tessera.changes.assignments import Assignment
from tessera.changes.change import Ending
from tessera.changes.models import StoredChange
from tessera.changes.names import ATTEMPTS_MAX
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.core.grouping import group_by
from tessera.core.states import ENDED_STATES
from tessera.library import Tessera
from tessera.team.lead import new_tasks
from tessera.team.lead.delegation_tools import Delegate
from tessera.team.lead.sent_list import SentList

PICKING: Final = (
    "You are woken when all are ready or have failed. The user then picks one, which lands. The others are"
    " dropped. A task that needs any of them follows the one that lands."
)
_CHOICE: Final = (
    "Compare the attempts for the user, who alone picks one. If they pick this one, call answer with only"
    " question_id {question_id}, which asks them to approve it."
)


def requests_in(request: Delegate) -> list[Delegate]:
    """Return a request for each attempt, or else `request`. Raise `InvalidRequest` if they cannot compete."""
    agents = request.attempts
    if not agents:
        return [request]
    if request.worktree != "change":
        raise InvalidRequest(
            "attempts: only changes can compete",
            next='Set worktree to "change". For several opinions, delegate once to each agent.',
        )
    if request.to:
        raise InvalidRequest("to: it cannot be combined with attempts", next="List every agent in attempts.")
    if len(agents) == 1 or len(agents) > ATTEMPTS_MAX:
        raise InvalidRequest(
            f"attempts: it needs 2 to {ATTEMPTS_MAX} agents",
            next="An agent can be listed twice. For a single attempt, use to.",
        )
    parts = (agent.partition(":") for agent in agents)
    return [replace(request, to=name, model=model or request.model) for name, _, model in parts]


def tasks_for(
    fields: dict[str, Any],
    assignment: Assignment,
    task_ids: Sequence[str],
    agents: Sequence[tuple[str | None, str]],
) -> Iterator[dict[str, Any]]:
    """Yield the fields of each attempt, given those of an ordinary change with `assignment`.

    `agents` has the recipient and the model of each.
    """
    merge = replace(assignment.merge, attempts=tuple(task_ids))
    for task_id, (recipient, model) in zip(task_ids, agents, strict=True):
        own = new_tasks.started_fields(fields["brief"], replace(assignment, merge=merge, model=model))
        yield fields | own | {"task_id": task_id, "recipient": recipient}


def how_to_pick(task_id: str, question_id: str) -> list[str]:
    """Return the lines that end the report on an attempt that is ready."""
    return [
        f"For its diff, call status with task_id {task_id}.",
        _CHOICE.format(question_id=question_id),
    ]


def require_not_lost(store: Tessera, found: StoredChange) -> None:
    """Raise `InvalidState` for an attempt that can no longer land."""
    if found.change.ending is not Ending.DROPPED:
        return
    rivals = picks.rivals(store, found.change)
    winners = (each.change.change_id for each in rivals if each.change.ending is Ending.LANDED)
    raise InvalidState(
        "the user has picked another attempt, so this one cannot land",
        next=f"Call tell on {next(winners, 'that one')}, or delegate a new change.",
    )


def without_news(sent: SentList) -> set[str]:
    """Return the ids of the tasks and questions for which the lead is not woken.

    Those are the dropped attempts, and the ones that are ready or have failed while a rival is at work.
    """
    tasks = sent.tasks.values()
    settled = {task.task_id for task in tasks if task.state in ENDED_STATES or sent.facts(task).awaits_pick}
    quiet = [task for task in tasks if sent.facts(task).ending is Ending.DROPPED]
    for attempts, group in group_by(tasks, lambda task: sent.facts(task).attempts).items():
        if attempts and not settled.issuperset(task.task_id for task in group):
            quiet += (task for task in group if task.task_id in settled)
    return {subject for task in quiet for subject in (task.task_id, task.question_id) if subject}
