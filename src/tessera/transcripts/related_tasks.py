"""Find the follow-up tasks that a swarm creates for one task added by the user.

Follow-ups are requeues, and tasks whose ids derive from an earlier task's id:

- `land:ID` merges the agent's branch. This is called a "landing".
- `tick:ID` ticks off the task in its plan file.
- `againN:ID` returns the branch to the agent for the Nth round of changes ("rework").
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from tessera.core.errors import Forbidden, NotFound
from tessera.queue.models import TaskView

TASK_ID_CHARS_MAX: Final = 128
REQUEUES_MAX: Final = 20  # earlier tasks that are followed back
_DERIVED: Final = re.compile(r"(?:land|tick|again(\d{1,9})):(.+)")
Lookup = Callable[[str, bool], TaskView]  # gets a task by its id, or with True its latest replacement


class Step(NamedTuple):
    """A task that the user added, or one of its follow-up tasks.

    `role` says which: "task" (the user's task or a retry of it), "landing" (a merge task) or "rework" (the
    agent makes requested changes).
    """

    role: str
    task: TaskView


def derived_id(prefix: str, task_id: str) -> str:
    """Return the id of a follow-up task, such as "land:ID" for the task that merges ID's branch.

    If the result would be too long, `task_id` is replaced by its hash.
    """
    derived = f"{prefix}:{task_id}"
    if len(derived) <= TASK_ID_CHARS_MAX:
        return derived
    return f"{prefix}:{hashlib.sha256(task_id.encode()).hexdigest()}"


def steps_of(lookup: Lookup, task_id: str) -> list[Step]:
    """Return the whole series of tasks that `task_id` belongs to, in run order.

    The series starts with the task that the user added, followed by its retries, merge tasks and rounds of
    requested changes. Tasks that the caller cannot read are left out.

    If all the returned tasks have ended, the list is final.
    """
    own = lineage = _lineage(lookup, task_id)
    while lineage and (derived := _DERIVED.fullmatch(lineage[0].task_id)):
        if not (earlier := _lineage(lookup, derived[2])):
            break
        lineage = earlier
    if not lineage:
        return []
    again = _DERIVED.fullmatch(lineage[0].task_id)  # the original task has been removed
    number, first = (int(again[1]), again[2]) if again and again[1] else (0, lineage[-1].task_id)
    # A follow-up is enqueued before its predecessor ends. Reading the predecessor first therefore ensures
    # that no follow-up of an ended task is missed.
    steps: list[Step] = []
    while lineage:
        steps += [Step("rework" if number else "task", task) for task in lineage]
        ids = [derived_id(prefix, task.task_id) for task in lineage for prefix in ("land", "tick")]
        steps += [Step("landing", task) for landing in ids for task in _lineage(lookup, landing)]
        number += 1
        lineage = _lineage(lookup, derived_id(f"again{number}", first))
    known = {step.task.task_id for step in steps}
    return steps + [Step("task", task) for task in own if task.task_id not in known]


def _lineage(lookup: Lookup, task_id: str) -> list[TaskView]:
    """Return a task's requeue history, from the original task to its latest replacement."""
    found: dict[str, TaskView] = {}
    for follow in (False, True):
        with suppress(NotFound, Forbidden):  # removed by retention, or in a queue that the key cannot read
            task = found[task_id] if follow and task_id in found else None
            if follow and (task is None or task.state not in ("dead", "cancelled")):
                break
            task = lookup(task_id, follow)
            found[task.task_id] = task
            for _ in range(REQUEUES_MAX):
                if task.requeued_from is None or task.requeued_from in found:
                    break
                task = lookup(task.requeued_from, False)
                found[task.task_id] = task
    return sorted(found.values(), key=lambda task: (task.created_at, task.task_id))
