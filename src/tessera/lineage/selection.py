"""Decide which tasks a requeue covers, and refuse those that could not run correctly again.

The number of queries does not depend on the number of tasks: each step loads what it needs for a whole set.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidState, TesseraError
from tessera.core.states import CANCELLED, DEAD, DONE, ENDED, FAILED, LEASED, READY, STATES
from tessera.lineage.links import Links, Prerequisite, waiters_of
from tessera.queue import briefs, handover, tasks, titles, unique_tasks
from tessera.queue.rows import TaskRow
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction

_INPUTS_REMOVED: Final = (
    "retention has removed a child or dependency that it needs, or its output: enqueue the work again"
)


class Selected(Struct, frozen=True):
    """A task to requeue: the id it is reported under, the task to continue, and the successor."""

    task_id: str
    source: TaskRow
    new: NewTask
    prerequisites: list[Prerequisite]
    from_scratch: bool
    is_listed: bool  # False for a child that comes back with its parent, as it was cancelled with it


class Selection:
    """The tasks that one transaction requeues, at most one for each lineage."""

    def __init__(self, tx: Transaction, runtime: Runtime, caller: Caller, named: Sequence[TaskRow]) -> None:
        self._tx, self._runtime, self._caller = tx, runtime, caller
        self.links = Links(tx)
        self.selected: dict[int, Selected] = {}  # by the lineage's origin
        self.refused: dict[str, str] = {}  # why tasks that the caller did not name are left out, by id
        self._briefs: dict[int, briefs.Brief] = {}
        self._titles: dict[int, str] = {}
        self._keys = unique_tasks.Inheritance(tx)
        self._load(row.serial for row in named)

    @property
    def new_ids(self) -> dict[str, str]:
        """The successors' ids by the ids of the requeued tasks."""
        return {one.task_id: one.new.task_id for one in self.selected.values() if one.is_listed}

    def current(self, task: TaskRow) -> TaskRow:
        """Return the current task of a task's lineage."""
        return self.links.current(task.serial)

    def continued_as(self, task: TaskRow) -> str | None:
        """Return the id of the task that already continues a failed task's work, if there is one."""
        if selected := self.selected.get(self.links.lineages.origin(task.serial)):
            return selected.new.task_id
        if (current := self.current(task)).state not in ENDED:
            return current.task_id
        later = self.links.lineages.successor(task.serial)
        return None if later is None else later.task_id

    def failed_prerequisites(self) -> dict[str, list[str]]:
        """Return each selected task's failed children and dependencies with their lineages, all by id."""
        members = self.links.lineages.members
        refused: dict[str, list[str]] = {task_id: [] for task_id in self.refused}
        return refused | {
            selected.task_id: [
                task_id
                for one in selected.prerequisites
                if one.task.state in FAILED
                for task_id in [member.task_id for member in members(one.task.serial)] or [one.task.task_id]
            ]
            for selected in self.selected.values()
        }

    def add(self, task: TaskRow, *, from_scratch: bool = False, is_listed: bool = True) -> None:
        """Select a task whose lineage has ended.

        Raises:
            TesseraError: The caller may not start it, its brief or inputs are gone, or its key is taken.
        """
        source = self.current(task)
        grants.covers_task(self._caller, tasks.queue_of(self._tx, source).name, source.kind)
        grants.may_start(self._caller, source.effect)
        brief = self._briefs.get(source.serial)
        if brief is None:
            raise InvalidState("the stored brief is damaged: enqueue the work anew")
        needed = [one for one in self.links.prerequisites(source) if not (from_scratch and one.is_child)]
        if self.links.lacks_input(source, needed):
            raise InvalidState(_INPUTS_REMOVED)
        lineage = self.links.lineages.serials(source.serial)
        new = self._keys.take(self._successor(source, brief), lineage)
        self.selected[lineage[0]] = Selected(task.task_id, source, new, needed, from_scratch, is_listed)

    def add_downstream(self, named: Sequence[TaskRow]) -> None:
        """Select the dead tasks that ran without the result of a named task, or of a task selected here."""
        resolved = [row.serial for row in named if self.continued_as(row) is not None]
        if not resolved:
            return
        seeds = sorted({one for serial in resolved for one in self.links.lineages.serials(serial)})
        reachable = [one.value for one in self._tx.all("failed_downstream", serials=json_text(seeds))]
        self._load(reachable)
        lineages = self.links.lineages
        waiters = waiters_of(self._tx, lineages, reachable, DEAD)
        self._load(one.waiter for several in waiters.values() for one in several)
        self.links.load_rows(one.waiter for several in waiters.values() for one in several)
        todo = deque(map(lineages.origin, resolved))
        while todo:
            for link in waiters.pop(todo.popleft(), ()):
                row = self.links.rows[link.waiter]
                is_dismissed = row.cancel_reason is not None
                if not is_dismissed and self.continued_as(row) is None and self._add_unnamed(row):
                    todo.append(lineages.origin(row.serial))

    def add_cancelled_children(self) -> None:
        """Select the children that were cancelled with a selected parent, which would otherwise resume
        without their results.
        """
        parents = list(self.selected.values())
        while parents:
            children = [
                one.task
                for parent in parents
                for one in parent.prerequisites
                if one.is_child and _cancelled_together(parent.source, one.task)
            ]
            self._load(child.serial for child in children)
            origin = self.links.lineages.origin
            parents = [
                self.selected[origin(child.serial)]
                for child in children
                if origin(child.serial) not in self.selected and self._add_unnamed(child, is_listed=False)
            ]

    def warnings(self) -> dict[str, str]:
        """Return a warning, by id, for each task that misses a result although this requeue succeeds."""
        return self._without_prerequisite() | self._left_behind()

    def _without_prerequisite(self) -> dict[str, str]:
        origin = self.links.lineages.origin
        return {
            selected.new.task_id: (
                f"The successor of {selected.task_id} runs without the result of {one.task.task_id}, "
                f"which is {STATES[one.task.state]}. If it needs that result, cancel it and requeue both."
            )
            for selected in self.selected.values()
            for one in selected.prerequisites
            if one.task.state in FAILED and origin(one.task.serial) not in self.selected
        }

    def _left_behind(self) -> dict[str, str]:
        if not self.selected:
            return {}
        lineages = self.links.lineages
        waiters = waiters_of(self._tx, lineages, self.selected, READY, LEASED, DONE, DEAD)
        missed = {link.waiter: self.selected[origin] for origin, links in waiters.items() for link in links}
        lineages.load(missed)
        unresolved = [
            serial
            for serial in sorted(missed)
            if lineages.origin(serial) not in self.selected and lineages.successor(serial) is None
        ]
        return {
            row.task_id: _warning(row, missed[row.serial].task_id)
            for row in tasks.numbered(self._tx, unresolved).values()
            if grants.sees_queue(self._caller, tasks.queue_of(self._tx, row).name) and not row.cancel_reason
        }

    def _add_unnamed(self, task: TaskRow, *, is_listed: bool = True) -> bool:
        try:
            self.add(task, is_listed=is_listed)
        except TesseraError as refusal:
            self.refused[task.task_id] = refusal.detail
            return False
        return True

    def _load(self, serials: Iterable[int]) -> None:
        sources = [row for row in self.links.load(serials) if row.state in ENDED]
        if sources:
            self._briefs |= briefs.each_intact(self._tx, sources)
            self._titles |= handover.titles_of(self._tx, [row.serial for row in sources])
            lineages = self.links.lineages
            self._keys.load({one: row.queue for row in sources for one in lineages.serials(row.serial)})

    def _successor(self, source: TaskRow, brief: briefs.Brief) -> NewTask:
        now = self._tx.now
        new = NewTask(
            task_id=self._runtime.new_id("t_"),
            queue=source.queue,
            kind=source.kind,
            effect=source.effect,
            priority=source.priority,
            brief=brief.text,
            sha256=briefs.digest(brief.text),
            now=now,
            requeued_from=source.serial,
            requirement=source.requirement,
            traceparent=brief.traceparent,
            title=titles.of_task(self._titles.get(source.serial), brief.text),
            uses=source.uses,
        )
        if source.state != CANCELLED:
            return new
        not_before, cancel_at = (
            at if at is not None and at > now else None for at in (source.not_before, source.cancel_at)
        )
        return replace(new, not_before=not_before, cancel_at=cancel_at)


def _warning(waiter: TaskRow, requeued_id: str) -> str:
    advice = " Requeue it too, or use the downstream option." if waiter.state == DEAD else ""
    return (
        f"Task {waiter.task_id} is already {STATES[waiter.state]} and will not get the new result of "
        f"{requeued_id}.{advice}"
    )


def _cancelled_together(parent: TaskRow, child: TaskRow) -> bool:
    same_end = (parent.updated_at, parent.cancel_reason) == (child.updated_at, child.cancel_reason)
    return parent.state == child.state == CANCELLED and same_end
