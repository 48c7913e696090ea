"""Run a plan in order because the user chose that, although its file does not say so.

The choice is stored with the plan's tasks, so that later runs and other clones do not undo it.
"""

from __future__ import annotations

from dataclasses import replace

from tessera.library import Tessera
from tessera.swarm.plans import identity, matching, tasks
from tessera.swarm.plans.model import Plan


def choose(plan: Plan) -> None:
    """Make each of a plan's tasks wait for the one before it."""
    plan.is_sequential = True
    plan.has_chosen_order = True
    plan.remarks = [remark for remark in plan.remarks if remark.text != tasks.UNORDERED]


def was_chosen(store: Tessera, plan: Plan, queue: str) -> bool:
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
