"""Find the items of a plan whose tasks have ended, but whose work is not in the target branch.

A *plan* is a checklist of tasks. A task's `Chain` has its *rounds* (a task for each pass of an agent) and its
*landings* (the tasks that merge the work). Retention may have removed any of them.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from tessera.changes import chains
from tessera.changes.chains import UNFINISHED, Status
from tessera.changes.git_history.landed import TaskIds
from tessera.changes.lookups import LookupsWithRemoved, Removed
from tessera.changes.stored import Landed
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.landing.dependencies import task_status
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.lifecycle.work import stored_output
from tessera.library import Tessera
from tessera.plans import matching
from tessera.plans.model import DONE, Item, Plan
from tessera.team.supervisor.target_check import Target


@dataclass(frozen=True)
class Earlier:
    """How the earlier task of a plan's item has ended.

    Attributes:
        retry: The `tessera` arguments that continue the stored task. Empty if it needs a new task.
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
    retry: tuple[str, ...] = ()
    holds: bool = False
    is_lost: bool = False
    numbers: tuple[str, ...] = ()


def landing_ids(store: Tessera, queue: str, target: Target) -> set[str]:
    """Return the ids of the tasks whose first round has ended, and whose work has yet to reach `target`."""
    with suppress(Forbidden, NotFound, ScopeDenied):  # the landing queue is missing or unreadable
        tasks = [task for task in task_status.of_queue(store, queue) if task.status in UNFINISHED]
        continued = [tuple(task.task_ids) for task in tasks if task.last is not task.first]
        verdicts = target.check(dict.fromkeys(continued))  # a landing ticks its item before its task ends
        return {task_id for ids, verdict in verdicts.items() if not verdict.commit for task_id in ids}
    return set()


def undone_items(store: Tessera, plan: Plan, queue: str, target: Target | None) -> dict[Item, Earlier]:
    """Return the items that are not done, although their first task is done or has been removed.

    An item that is marked as done is returned only if its work has left the `target`.
    """
    stored = matching.StoredTasks(store, queue)
    matched = matching.match(replace(plan, remarks=[]), stored, with_done=True)[0]
    current: dict[str, UserTask] = {}
    with suppress(Forbidden, NotFound, ScopeDenied):  # the landing queue is missing or unreadable
        current = {task.task_ids[0]: task for task in task_status.of_queue(store, queue)} if matched else {}
    endings: dict[Item, Earlier] = {}
    for item in (item for item in plan.items if item in matched and item.skipped in (None, DONE)):
        task_id = matched[item]
        task = current.get(task_id)
        latest = stored.latest(task_id)
        if task and task.landed:
            ids = tuple(task.task_ids)
            last_id = task.last.task_id
            endings[item] = Earlier(ids, last_id, Status.LANDED, landed=task.landed, is_stored=True)
        elif latest is None or (task and latest.state == "done"):
            endings[item] = _follow(store, task_id)
        if latest and item in endings:
            endings[item] = replace(endings[item], numbers=matching.number_names(latest))
    if target is not None:
        endings |= _missing(endings, target)
    return {
        item: ending
        for item, ending in endings.items()
        if ending.status is Status.MISSING or (ending.detail and item.is_open)
    }


def _follow(store: Tessera, task_id: str) -> Earlier:
    """Read the ending of a task of which retention may have removed any part."""
    records = LookupsWithRemoved(
        lambda name, follow: store.task(name, follow=follow), partial(stored_output, store)
    )
    chain = chains.follow(records, task_id)
    if chain is None:  # the task cannot be read, so only git has the outcome
        return Earlier((task_id,), task_id, Status.LANDED)
    last = chain.last
    is_stored = not any(isinstance(task, Removed) for task in (chain.tasks[0], last))
    ids = tuple(task.task_id for task in chain.tasks)
    ending = Earlier(ids, last.task_id, chain.status, landed=chain.landed, is_stored=is_stored)
    if chain.status not in chains.STOPPED:
        return ending
    what = {"dead": "failed", "cancelled": "was cancelled", "done": "was rejected"}[last.state]
    if is_stored and last.state == "done":
        return replace(ending, detail=what, retry=("retry", task_id, "-m", "COMMENT"))
    if is_stored:
        retry_id = task_id if chain.tasks[0].state == "done" else last.task_id
        return replace(ending, detail="did not land", retry=("retry", retry_id))
    if isinstance(last, Removed) and not last.is_final:
        detail = f"{what} once, and retention has left no record of whether it was retried"
        return replace(ending, status=Status.UNKNOWN, detail=detail, holds=True)
    return replace(ending, detail=f"{what} before retention removed its task", holds=True)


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
