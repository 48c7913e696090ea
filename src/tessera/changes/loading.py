"""Load a team's tasks from the store, together with related tasks such as retries and merges."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Any, Final

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.changes import stored
from tessera.changes.chains import Chain, Snapshot
from tessera.changes.names import (
    LANDING_QUEUE_SUFFIX,
    LEFT_PLAN,
    derived_id,
    helper_queues,
    next_round_id,
    original_id,
    with_landings,
)
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.states import CANCELLED, DEAD, DONE, FAILED, LEASED, READY, STATES, WAITING
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.storage.port import Transaction

TASKS_MAX: Final = 1_500  # of each state
_NO_SERIAL: Final = 2**53


class CardTask(Struct, eq=False):
    """A stored task that belongs to a card on the kanban board: an agent's task or a merge task.

    This is unrelated to durable steps. `row` is the task's database row.
    """

    row: TaskRow
    task_id: str
    queue: str
    kind: str
    state: str
    last_error: str | None
    requeued_as: str | None = None


def coding_queues(tx: Transaction, caller: Caller) -> list[str]:
    """Return the names of the team queues that the caller may read.

    A queue such as "work" belongs to a team if its merge queue, "work.landing", also exists. The caller must
    be able to read both.
    """
    queues = tasks.visible_queues(tx, caller)
    return with_landings(
        {each.name for each in queues if each.workspace_id is None and grants.sees_queue(caller, each.name)}
    )


def by_serial(tx: Transaction, statement: str, steps: Iterable[CardTask], **params: Any) -> dict[int, Any]:
    """Run a SQL statement for the tasks in `steps`, and return its rows by `serial` (internal task id).

    The statement must return at most one row per task.
    """
    serials = sorted({step.row.serial for step in steps})
    rows = tx.all(statement, serials=json_text(serials), **params) if serials else []
    return {row.serial: row for row in rows}


class Loader:
    """Loads a team's tasks, along with their follow-up tasks, such as retries and merges.

    Only tasks in team queues that the caller may read are loaded.
    """

    def __init__(self, tx: Transaction, caller: Caller, others: Container[int] = ()) -> None:
        """Prepare to load. `others` has the numbers of further queues that the caller may read."""
        self.tx = tx
        self.queues = coding_queues(tx, caller)
        known = {*self.queues, *helper_queues(self.queues)}
        visible = tasks.visible_queues(tx, caller)
        self.queues += [row.name for row in visible if row.queue in others and row.name not in known]
        self.steps: dict[int, CardTask] = {}  # by serial
        self.outcomes: dict[str, stored.Outcome] = {}  # by the landing's id
        self._caller = caller
        names = {*self.queues, *(name + LANDING_QUEUE_SUFFIX for name in self.queues)}
        self._names = {
            row.queue: row.name
            for row in visible
            if row.name in names and grants.sees_queue(caller, row.name)
        }
        self._lineages = Lineages(tx)
        self._known: set[str] = set()  # the ids that were loaded or looked for

    def add_queues(self, queues: list[str]) -> bool:
        """Load the tasks in `queues`, up to `TASKS_MAX` per state. Return False if any were left out.

        If there are too many, the oldest unfinished tasks and the newest finished tasks are loaded.
        """
        own = [number for number, name in self._names.items() if name in queues]
        landings = [
            number
            for number, name in self._names.items()
            if name.removesuffix(LANDING_QUEUE_SUFFIX) in queues and name not in queues
        ]
        wanted = [(own, [state]) for state in (LEASED, READY, WAITING, DONE, DEAD, CANCELLED)]
        rows: list[TaskRow] = []
        is_complete = True
        for numbers, states in (*wanted, (landings, [LEASED, READY, WAITING]), (landings, [DEAD])):
            params = dict(
                queues=json_text(numbers), states=json_text(states), kind=None, effect=None, awake_at=None
            )
            if states[0] in (DONE, *FAILED):
                found = self.tx.all("latest_tasks_of", before=_NO_SERIAL, limit=TASKS_MAX + 1, **params)
            else:
                found = self.tx.all("earliest_tasks_of", after=0, limit=TASKS_MAX + 1, **params)
            is_complete &= len(found) <= TASKS_MAX
            rows += found[:TASKS_MAX]
        self.add(rows)
        return is_complete

    def add(self, rows: Iterable[TaskRow]) -> None:
        """Load the tasks in `rows` and all related tasks: earlier tries, retries and merge tasks."""
        while new := self._keep(rows):
            requeued = [step.row.serial for step in new if step.row.state in FAILED or step.row.requeued_from]
            self._lineages.load(requeued)
            serials = {each for serial in requeued for each in self._lineages.serials(serial)}
            ids = sorted(self._linked_ids(new) - self._known)
            self._known.update(ids)
            rows = [
                *tasks.numbered(self.tx, serials - self.steps.keys()).values(),
                *(tasks.tasks_by_id(self.tx, ids).values() if ids else ()),
            ]

    def chains(self) -> list[Chain[CardTask]]:
        """Return one group per user-added task, holding the task, its retries and its merge tasks.

        The oldest group comes first. A group is left out if the caller's API key does not permit the original
        task's kind.
        """
        for serial, step in self.steps.items():
            current = self.steps.get(self._lineages.current(serial), step)
            step.requeued_as = None if current is step else current.task_id
        members = {step.task_id: step for _, step in sorted(self.steps.items())}
        unresolved = {name for name, step in members.items() if step.row.cancel_reason is None}
        replaced = {name for name, step in members.items() if step.row.cancel_reason in LEFT_PLAN}
        snapshot = Snapshot(
            [(step, step.requeued_as) for step in members.values()], self.outcomes, unresolved
        )
        found = snapshot.chains(self.queues, replaced)
        kinds = self._caller.kinds
        return [chain for chain in found if kinds is None or chain.tasks[0].kind in kinds]

    def _keep(self, rows: Iterable[TaskRow]) -> list[CardTask]:
        new = {
            row.serial: CardTask(row, row.task_id, name, row.kind, STATES[row.state], row.last_error)
            for row in rows
            if row.serial not in self.steps and (name := self._names.get(row.queue))
        }
        self.steps |= new
        self._known.update(step.task_id for step in new.values())
        return list(new.values())

    def _linked_ids(self, steps: list[CardTask]) -> set[str]:
        done = [step for step in steps if step.row.state == DONE]
        ids = {derived_id("land", step.task_id) for step in done if step.queue in self.queues}
        ids.update(next_round_id(step.task_id) for step in steps if step.queue in self.queues)
        ids.update(original_id(step.task_id) for step in steps if ":" in step.task_id)
        ids.update(step.task_id.removeprefix("land:") for step in steps)
        landings = (step for step in done if step.queue not in self.queues)
        for serial, output in by_serial(self.tx, "last_outputs", landings).items():
            if outcome := stored.outcome_in(lenient.decode(output.text, object)):
                self.outcomes[self.steps[serial].task_id] = outcome
                if isinstance(outcome, stored.SentBack):
                    ids.add(outcome.sent_back_as)
        return ids
