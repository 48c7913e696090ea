"""Run a plan in order because the user chose that, although its file does not say so.

The choice is stored with the plan's tasks, so that later runs and other clones do not undo it.
"""

from __future__ import annotations

from dataclasses import replace

from tessera.changes.names import LEFT_PLAN
from tessera.library import Tessera
from tessera.plans import graph, identity, matching, tasks
from tessera.plans.model import Item, Plan
from tessera.plans.storing import STOPPED, History
from tessera.queue.models import TaskView


def _choose_order(store: Tessera, plan: Plan, queue: str, history: History) -> None:
    """Make each of a plan's tasks wait for the last one before it that can run."""
    if not plan.is_sequential:
        plan.out_of_order = _stalled(replace(plan, remarks=[]), matching.StoredTasks(store, queue), history)
    plan.is_sequential = True
    plan.has_chosen_order = True
    plan.remarks = [remark for remark in plan.remarks if remark.text != tasks.UNORDERED]


def _was_order_chosen(store: Tessera, plan: Plan, queue: str) -> bool:
    """Return True if an unfinished task of the plan has this choice, and the file does not overrule it."""
    if plan.is_declared_parallel:
        return False
    stored = matching.StoredTasks(store, queue)
    ordered = {
        task.task_id
        for task in stored.from_plans
        if (source := identity.source_in(task.brief)) and source.in_order and stored.unfinished(task.task_id)
    }
    if not ordered:
        return False
    matched, _ = matching.match(replace(plan, remarks=[]), stored)
    return not ordered.isdisjoint(matched.values())


def _stalled(plan: Plan, stored: matching.StoredTasks, history: History) -> frozenset[Item]:
    """Return the items of an unordered plan that have failed or were cancelled, and those that need them.

    An item is omitted if an earlier order has made a task wait for it, because that task may need its work.
    """
    matched, _ = matching.match(plan, stored)
    latest = {item: task for item, task_id in matched.items() if (task := stored.latest(task_id))}
    items = {task.task_id: item for item, task in latest.items()}
    stalled: set[graph.PlanStep] = set()
    awaited: set[Item | None] = set()
    for step in graph.steps_of(plan):
        task = latest.get(step.item)
        if not stalled.isdisjoint(step.after) or (
            not step.is_join and _has_stopped(step.item, task, history)
        ):
            stalled.add(step)
        if task and not step.is_join and stored.unfinished(task.task_id):
            before = {items.get(each.task_id) for each in map(stored.latest, task.depends_on) if each}
            awaited |= before - {each.item for each in step.after}
    return frozenset(step.item for step in stalled if not step.is_join and step.item not in awaited)


def _has_stopped(item: Item, task: TaskView | None, history: History) -> bool:
    if item in history.statuses:
        return item in history.holding or history.statuses[item] in STOPPED
    return task is not None and task.state in ("dead", "cancelled") and task.cancel_reason not in LEFT_PLAN
