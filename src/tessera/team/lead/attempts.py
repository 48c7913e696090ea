"""Have several agents attempt the same change, and present their work to the lead as one choice.

The *lead* is the agent that delegates the change. The user picks one attempt, which is merged, and the others
are *dropped*. A `Call` holds the options in a task's input.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from tessera.changes.calls import Call, call_in
from tessera.changes.competing_attempts import Attempts
from tessera.changes.names import ATTEMPTS_MAX, DROPPED, TEAM_LANDINGS
from tessera.changes.reviews import questions
from tessera.core.errors import InvalidRequest, InvalidState, NotFound
from tessera.core.grouping import group_by
from tessera.core.states import ENDED_STATES
from tessera.library import Tessera
from tessera.models import SentTask, TaskView
from tessera.team.lead import new_tasks
from tessera.team.lead.delegation_tools import Delegate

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
    fields: dict[str, Any], call: Call, task_ids: Sequence[str], agents: Sequence[tuple[str | None, str]]
) -> Iterator[dict[str, Any]]:
    """Yield the fields of each attempt, given those of an ordinary change with the options `call`.

    `agents` has the recipient and the model of each.
    """
    assert call.change is not None
    change = replace(call.change, attempts=tuple(task_ids))
    for task_id, (recipient, model) in zip(task_ids, agents, strict=True):
        attempt_fields = new_tasks.started_fields(fields["brief"], replace(call, change=change, model=model))
        yield fields | attempt_fields | {"task_id": task_id, "recipient": recipient}


def how_to_pick(task_id: str, question_id: str) -> list[str]:
    """Return the lines that end the report on an attempt that is ready."""
    return [
        f"For its diff, call status with task_id {task_id}.",
        _CHOICE.format(question_id=question_id),
    ]


def require_not_lost(store: Tessera, task: TaskView) -> None:
    """Raise `InvalidState` for an attempt that can no longer land."""
    attempts = Attempts(store, task)
    if attempts.has_lost:
        winner = f" on {attempts.winner.tasks[0].task_id}" if attempts.winner else " on that one"
        raise InvalidState(
            "the user has picked another attempt, so this one cannot land",
            next=f"Call tell{winner}, or delegate a new change.",
        )


class Contests:
    """Knows which of a lead's tasks compete."""

    def __init__(self, store: Callable[[], Tessera]) -> None:
        self._store = store
        self._groups: dict[str, tuple[str, ...]] = {}  # by task id; empty for an ordinary task

    def refresh(self, tasks: Iterable[SentTask]) -> None:
        """Read the options of the tasks that are new. This blocks."""
        known = self._groups
        self._groups = {
            task.task_id: known[task.task_id] if task.task_id in known else self._read(task)
            for task in tasks
            if new_tasks.is_started(task)
        }

    def without_news(self, tasks: Collection[SentTask]) -> set[str]:
        """Return the ids of the tasks and questions for which the lead is not woken.

        Those are the dropped attempts, and the ones that are ready or have failed while a rival is at work.
        """
        groups = group_by(tasks, lambda task: self._groups.get(task.task_id, ()))
        undecided = (group for key, group in groups.items() if key and not all(map(_is_settled, group)))
        early = [task for group in undecided for task in group if _is_settled(task)]
        dropped = [task for task in tasks if is_dropped(task.state, task.reason)]
        return {
            subject_id
            for task in (*early, *dropped)
            for subject_id in (task.task_id, task.question_id)
            if subject_id
        }

    def _read(self, task: SentTask) -> tuple[str, ...]:
        """Return the ids of all attempts at a task's change, or nothing for an ordinary task."""
        with suppress(NotFound):
            change = call_in(self._store().task(task.task_id).brief).change
            return change.attempts if change else ()
        return ()


def is_dropped(state: str, reason: str | None) -> bool:
    """Return True if a task has ended because another attempt has landed."""
    return state == "cancelled" and reason == DROPPED


def _is_settled(task: SentTask) -> bool:
    """Return True if an attempt has ended, or is ready to be picked."""
    is_ready = task.queue == TEAM_LANDINGS and (task.question or "").startswith(questions.PREFIX)
    return is_ready or task.state in ENDED_STATES
