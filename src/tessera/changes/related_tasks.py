"""Find the follow-up tasks that a team creates for one task added by the user.

Follow-ups are requeues, and tasks whose ids derive from an earlier task's id:

- `land:ID` merges the agent's branch. This is called a "landing".
- `tick:ID` ticks off the task in its plan file.
- `againN:ID` returns the branch to the agent for the Nth round of changes ("rework").
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from tessera.changes import chains, stored
from tessera.changes.names import derived_id, original_id, round_of
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.queue.models import TaskView
from tessera.queue.state.removed_tasks import was_removed

REQUEUES_MAX: Final = 20  # earlier tasks that are followed back
Lookup = Callable[[str, bool], TaskView]  # gets a task by its id, or with True its latest replacement


class RelatedTask(NamedTuple):
    """A task that the user added, or one of its follow-up tasks.

    `role` says which: "task" (the user's task or a retry of it), "landing" (a merge task) or "rework" (the
    agent makes requested changes).
    """

    role: str
    task: TaskView


class Lookups:
    """The `Records` of one chain, which are read on demand. Each task is read only once."""

    def __init__(self, lookup: Lookup, output_of: Callable[[str], object] = lambda _: None) -> None:
        self._lookup = lookup
        self._output_of = output_of
        self._lineages: dict[str, list[TaskView]] = {}
        self._removed: set[str] = set()

    def lineage(self, task_id: str) -> list[TaskView]:
        if task_id not in self._lineages:
            found: list[TaskView] = []
            task = self._read(task_id, follow=True)
            while task is not None and len(found) <= REQUEUES_MAX:
                found.insert(0, task)
                task = self._read(task.requeued_from) if task.requeued_from else None
            if found and all(each.task_id != task_id for each in found) and (task := self._read(task_id)):
                found.insert(0, task)
            self._lineages |= dict.fromkeys((task_id, *(each.task_id for each in found)), found)
        return self._lineages[task_id]

    def outcome(self, landing_id: str) -> stored.Outcome | None:
        return stored.outcome_in(self._output_of(landing_id))

    def was_removed(self, task_id: str) -> bool:
        return not self.lineage(task_id) and task_id in self._removed

    def is_dismissed(self, task_id: str) -> bool:
        return self.lineage(task_id)[-1].cancel_reason is not None

    def _read(self, task_id: str, *, follow: bool = False) -> TaskView | None:
        try:
            return self._lookup(task_id, follow)
        except (Forbidden, NotFound, ScopeDenied) as error:
            if was_removed(error):
                self._removed.add(task_id)
            return None


def steps_of(lookup: Lookup, task_id: str) -> list[RelatedTask]:
    """Return the whole series of tasks that `task_id` belongs to, in run order.

    The series starts with the task that the user added, followed by its retries, merge tasks and rounds of
    requested changes. Tasks that the caller cannot read are left out.

    If all the returned tasks have ended, the list is final.
    """
    records = Lookups(lookup)
    first = task_id
    own = lineage = records.lineage(task_id)
    while lineage and (first := lineage[0].task_id) != original_id(first):
        # If the original task has been removed, a landing still leads to its own round.
        landed = first.removeprefix("land:").removeprefix("tick:")
        lineage = records.lineage(original_id(first)) or (records.lineage(landed) if landed != first else [])
    chain = chains.follow(records, first)
    role = "task"
    steps: list[RelatedTask] = []
    for task in chain.tasks if chain else ():
        role = "rework" if round_of(task.task_id)[0] else role
        ids = (derived_id(prefix, task.task_id) for prefix in ("land", "tick"))
        steps += [
            RelatedTask(role, task),
            *(RelatedTask("landing", each) for name in ids for each in records.lineage(name)),
        ]
    known = {step.task.task_id for step in steps}
    return steps + [RelatedTask("task", task) for task in own if task.task_id not in known]
