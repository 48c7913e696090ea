"""Follow a workflow's work through its tasks: a *call* runs the agent, and a *landing* merges the branch.

If a landing sends the branch back, the workflow adds another call and another landing. Every other change is
a single task, which these functions return as it is.

Why: docs/decisions/coding-agents.md#a-workflow-owns-the-tasks-of-its-calls
"""

from __future__ import annotations

from msgspec.structs import replace

from tessera.changes import stored
from tessera.changes.change import Change, Ending
from tessera.changes.lookups import calls_of, changes_among, find_change, output_of, unlanded_rounds
from tessera.changes.models import Round, StoredChange
from tessera.changes.names import derived_id
from tessera.core.names import CALL_KIND
from tessera.library import Tessera


def newest(store: Tessera, task_id: str) -> StoredChange | None:
    """Return the change that has a task's work now, without its input and rounds. None if it is unknown."""
    found = _listed(store, task_id)
    while found and (next_id := _next_id(store, found)) and (following := _listed(store, next_id)):
        found = following
    return found


def first_id(change: Change) -> str:
    """Return the id that the user knows a change's work by. In a workflow, that is its first call's."""
    calls = calls_of(change)
    return calls[0] if calls else change.change_id


def landing_of(store: Tessera, call_id: str) -> StoredChange | None:
    """Return the landing of a call's branch, if its workflow has asked for one."""
    return find_change(store, derived_id("land", call_id))


def history(store: Tessera, found: StoredChange) -> tuple[list[Round], list[str]]:
    """Return the rounds whose work lands with a change, and the ids of their tasks. The last are its own."""
    if found.change.source is None:
        return found.rounds, found.task_ids
    rounds = []
    task_ids = []
    for each in unlanded_rounds(store, replace(found, rounds=[])):
        landing = landing_of(store, each.task_id)
        task_ids += [each.task_id, *(landing.task_ids if landing else ())]
        tried = landing.rounds[-1] if landing and landing.rounds else Round(0, "", landing=None)
        rounds.append(replace(each, landing=tried.landing, why=tried.why, cause=tried.cause))
    earlier_ids = [task_id for task_id in dict.fromkeys(task_ids) if task_id not in found.task_ids]
    return rounds, [*earlier_ids, *found.task_ids]


def _next_id(store: Tessera, found: StoredChange) -> str | None:
    task = found.task
    if task.kind == CALL_KIND and task.state == "done":
        return derived_id("land", task.task_id)
    if found.change.source and found.change.ending is Ending.KEPT:
        outcome = stored.outcome_in(output_of(store, task.task_id))
        return outcome.sent_back_as if isinstance(outcome, stored.SentBack) else None
    return None


def _listed(store: Tessera, task_id: str) -> StoredChange | None:
    return next(changes_among(store, [task_id]), None)
