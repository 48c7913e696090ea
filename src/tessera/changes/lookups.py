"""Read changes through the API of a local or remote store.

A change consists of the user's task and its follow-ups. Those are requeues, and tasks with derived ids:

- `land:ID` merges the agent's branch. This is called a "landing".
- `tick:ID` ticks off the task in its plan file.
- `againN:ID` returns the branch to the agent for the Nth round of changes ("rework").

Each pass of the agent is a *round*, and a task with its requeues is a *lineage*. `chains.follow` collects
them all in a `Chain`, using one of the readers here.

Retention may have removed any of them. `LookupsWithRemoved` reads what it has left of their endings.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from tessera.changes import chains, stored
from tessera.changes.chains import Member
from tessera.changes.names import LANDING_QUEUE_SUFFIX, LEFT_PLAN, derived_id, original_id, round_of
from tessera.changes.state import Facts
from tessera.core.documents import lenient
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.queue.models import TaskView
from tessera.queue.state import removed_tasks
from tessera.queue.state.removed_tasks import Ending, was_removed

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import FoundTask

REQUEUES_MAX: Final = 20  # earlier tasks that are followed back
Lookup = Callable[[str, bool], TaskView]  # gets a task by its id, or with True its latest replacement


def chain_of(store: Tessera, task_id: str) -> chains.Chain[TaskView]:
    """Follow a task to its newest round. Raise `NotFound` if it cannot be read."""
    records = Lookups(lambda name, follow: store.task(name, follow=follow), partial(output_of, store))
    chain = chains.follow(records, task_id)
    if chain is None:
        raise NotFound("this team has no task with this id, or retention has removed it")
    return chain


def chains_in(store: Tessera, queue: str) -> list[chains.Chain[FoundTask]]:
    """Return a chain for each of the user's tasks in a team's queue, oldest first."""

    def find(name: str, **filters: Any) -> Iterator[FoundTask]:
        return all_items(store.find_tasks, queue=name, sort="oldest", limit=PAGE_MAX, **filters)

    def outcome_of(landing: FoundTask) -> stored.Outcome | None:
        if landing.output_json is msgspec.UNSET:  # too long for a list
            return stored.outcome_in(output_of(store, landing.task_id))
        return stored.outcome_in(lenient.decode(landing.output_json, object))

    landing_queue = queue + LANDING_QUEUE_SUFFIX
    rounds = list(find(queue))
    landings = list(find(landing_queue, outputs=True))
    unresolved = {
        task.task_id for name in (queue, landing_queue) for task in find(name, state="dead", unresolved=True)
    }
    cancelled = all_items(store.tasks, queue, "cancelled", limit=PAGE_MAX)
    replaced = {task.task_id for task in cancelled if task.cancel_reason in LEFT_PLAN}
    outcomes = {task.task_id: outcome_of(task) for task in landings if task.state == "done"}
    members = [(task, task.requeued_as) for task in (*rounds, *landings)]
    return chains.Snapshot(members, outcomes, unresolved).chains([queue], replaced)


def facts_of(store: Tessera, chain: chains.Chain[TaskView]) -> Facts:
    """Read the questions and the progress of one change. Its dependencies and its issue are not read."""
    if chain.has_ended:
        return Facts()
    last = chain.last
    questions = store.questions(last.task_id, open=True).questions
    saved = checkpoint_of(store, last.task_id) if chain.landing else stored.Checkpoint()
    return Facts(questions, last.wait_reason, saved)


def checkpoint_of(store: Tessera, task_id: str) -> stored.Checkpoint:
    """Read the checkpoint of a round or a landing. It is empty if it has another format."""
    encoded = msgspec.json.encode(store.handover(task_id).checkpoint)
    return lenient.decode(encoded, stored.Checkpoint) or stored.Checkpoint()


def output_of(store: Tessera, task_id: str) -> dict[str, Any]:
    """Read the fields of a task's output. Empty unless the task is done."""
    output = next((result.output for result in store.results(task_id) if result.ok), None)
    return output if isinstance(output, dict) else {}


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
            members: list[TaskView] = []
            task = self._read(task_id, follow=True)
            while task is not None and len(members) <= REQUEUES_MAX:
                members.insert(0, task)
                task = self._read(task.requeued_from) if task.requeued_from else None
            # Include the requested task even if the walk back did not reach it.
            if (
                members
                and all(member.task_id != task_id for member in members)
                and (task := self._read(task_id))
            ):
                members.insert(0, task)
            self._lineages |= dict.fromkeys((task_id, *(member.task_id for member in members)), members)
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
    own_lineage = lineage = records.lineage(task_id)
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
            *(RelatedTask("landing", follow_up) for name in ids for follow_up in records.lineage(name)),
        ]
    known = {step.task.task_id for step in steps}
    return steps + [RelatedTask("task", task) for task in own_lineage if task.task_id not in known]


class Removed(NamedTuple):
    """A removed member of a chain. Unless `is_final`, it may have been retried without a record of that."""

    task_id: str
    state: str
    is_final: bool = False
    queue: str = ""
    kind: str = ""
    last_error: str | None = None


class LookupsWithRemoved:
    """The `Records` of one chain, in which `Removed` stands in for each task that is no longer stored."""

    def __init__(self, lookup: Lookup, output_of: Callable[[str], object]) -> None:
        self._lookup = lookup
        self._stored = Lookups(self._read, output_of)
        self._endings: dict[str, Ending] = {}

    def lineage(self, task_id: str) -> Sequence[Member]:
        members = self._stored.lineage(task_id)
        if members or (ending := self._endings.get(task_id)) is None:
            return members
        earlier = [] if ending.task_id == task_id else [Removed(task_id, "dead")]
        if ending.state is None:
            return [*earlier, *self._stored.lineage(ending.task_id)]
        self._endings[ending.task_id] = ending
        is_final = bool(earlier) or ending.outcome is not None
        return [*earlier, Removed(ending.task_id, ending.state, is_final)]

    def outcome(self, landing_id: str) -> stored.Outcome | None:
        ending = self._endings.get(landing_id)
        return stored.outcome_in(ending.outcome) if ending else self._stored.outcome(landing_id)

    def was_removed(self, task_id: str) -> bool:
        return False

    def is_dismissed(self, task_id: str) -> bool:
        return False

    def _read(self, task_id: str, follow: bool) -> TaskView:
        try:
            return self._lookup(task_id, follow)
        except NotFound as error:
            if was_removed(error) and (
                ending := lenient.convert(error.extra.get(removed_tasks.ENDING_FIELD), Ending)
            ):
                self._endings[task_id] = ending
            raise
