"""Find the items of a plan whose tasks have ended, but whose work is not in the target branch.

A *plan* is a checklist of tasks. Retention may have removed an item's task, and left only how it ended.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from tessera.changes.change import Ending, Phase
from tessera.changes.git_history.landed import TaskIds
from tessera.changes.lookups import with_follow_ups
from tessera.changes.state import Status
from tessera.changes.stored import Landed
from tessera.core.documents import lenient
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.library import Tessera
from tessera.plans import matching
from tessera.plans.model import DONE, Item, Plan
from tessera.queue.state import removed_tasks
from tessera.team.supervisor.target_check import Target


@dataclass(frozen=True)
class Earlier:
    """How the earlier task of a plan's item has ended.

    Attributes:
        holds: True if the item's dependents must wait, although the store has no task for them to wait for.
        is_lost: True if its work has landed, and is certainly gone.
        numbers: The ways to write the item's number in the preview.
    """

    task_ids: TaskIds
    last_id: str
    status: Status
    detail: str = ""
    landed: Landed | None = None
    is_stored: bool = False
    holds: bool = False
    is_lost: bool = False
    numbers: tuple[str, ...] = ()


def merged_ids(stored: matching.StoredTasks, target: Target) -> set[str]:
    """Return the ids of the unfinished tasks whose work is already in `target`, with their items' ticks."""
    changes = (each for each in stored.changes.values() if not each.has_ended)
    verdicts = target.check(
        {tuple(each.task_ids): None for each in changes if each.change.phase is Phase.LANDING}
    )
    return {task_id for ids, verdict in verdicts.items() if verdict.commit for task_id in ids}


def undone_items(
    store: Tessera, stored: matching.StoredTasks, plan: Plan, target: Target | None
) -> dict[Item, Earlier]:
    """Return the items that are not done, although their task is done or has been removed.

    An item that is marked as done is returned only if its work has left the `target`.
    """
    matched = matching.match(replace(plan, remarks=[]), stored, with_done=True)[0]
    endings: dict[Item, Earlier] = {}
    for item in (item for item in plan.items if item in matched and item.skipped in (None, DONE)):
        task_id = matched[item]
        latest = stored.latest(task_id)
        if latest is None:
            endings[item] = _removed(store, task_id)
        elif earlier := _landed(stored, latest.task_id):
            endings[item] = replace(earlier, numbers=matching.number_names(latest))
    if target is not None:
        endings |= _missing(endings, target)
    return {
        item: ending
        for item, ending in endings.items()
        if ending.status is Status.MISSING or (ending.detail and item.is_open)
    }


def _landed(stored: matching.StoredTasks, task_id: str) -> Earlier | None:
    """Return the newest landing of a task and its follow-ups, or None while one of them is unfinished."""
    found = stored.changes.get(task_id)
    changes = with_follow_ups(found, stored.changes.get) if found else []
    landings = [each for each in changes if each.change.ending is Ending.LANDED]
    if not (landings and changes[-1].has_ended):
        return None
    ids = tuple(task_id for each in changes for task_id in each.task_ids)
    last = landings[-1]
    return Earlier(ids, last.task.task_id, Status.LANDED, landed=last.change.landed, is_stored=True)


def _removed(store: Tessera, task_id: str) -> Earlier:
    """Read what retention has left of a task's ending."""
    ending = _ending_of(store, task_id)
    if ending is None or ending.state is None:  # only git has the outcome
        return Earlier((task_id,), task_id, Status.LANDED)
    earlier = Earlier(tuple(dict.fromkeys((task_id, ending.task_id))), ending.task_id, Status.LANDED)
    outcome = ending.outcome or {}
    if ending.state == "done":
        landed = lenient.convert({"branch": ""} | outcome, Landed)
        has_no_commit = landed is None and bool(outcome)
        return replace(earlier, status=Status.UNCHANGED) if has_no_commit else replace(earlier, landed=landed)
    status = Status.FAILED if ending.state == "dead" else Status.CANCELLED
    if status is Status.CANCELLED and outcome.get("ending") == Ending.REJECTED:
        status = Status.REJECTED
    what = "failed" if status is Status.FAILED else f"was {status}"
    if ending.outcome is None and ending.task_id == task_id:
        detail = f"{what} once, and retention has left no record of whether it was retried"
        return replace(earlier, status=Status.UNKNOWN, detail=detail, holds=True)
    return replace(earlier, status=status, detail=f"{what} before retention removed its task", holds=True)


def _ending_of(store: Tessera, task_id: str) -> removed_tasks.Ending | None:
    try:
        store.task(task_id, follow=True)
    except (Forbidden, NotFound, ScopeDenied) as error:
        return lenient.convert(error.extra.get(removed_tasks.ENDING_FIELD), removed_tasks.Ending)
    return None


def _missing(endings: dict[Item, Earlier], target: Target) -> dict[Item, Earlier]:
    landed = {item: ending for item, ending in endings.items() if ending.status is Status.LANDED}
    verdicts = target.check({ending.task_ids: ending.landed for ending in landed.values()})
    missing = {}
    for item, ending in landed.items():
        verdict = verdicts[ending.task_ids]
        if verdict.commit is None:
            missing[item] = replace(
                ending, status=verdict.status, detail=verdict.detail, is_lost=verdict.is_lost
            )
    return missing
