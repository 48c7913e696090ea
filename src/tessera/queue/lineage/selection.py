"""Select the tasks to requeue, and reject those that cannot run again (their input is gone, say).

Tasks are loaded in bulk, so the number of queries does not depend on the number of tasks.

Requeuing a task creates a new one, its *successor*. A task and its successors form a *lineage*, identified by
its *origin*: the serial (row number) of its first task. A task's *brief* is its input. With `from_failure`, a
durable task follows a *plan* that says which of its recorded steps to discard (see `step_history.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from msgspec import Struct, json
from msgspec.structs import replace

from tessera.access.grants import Caller, may_start, require_task_access, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, InvalidState, TesseraError
from tessera.core.names import FAILED_CHILDREN
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DEAD, DONE, ENDED, FAILED, LEASED, READY, STATE_WORDS
from tessera.queue.lifecycle import handover
from tessera.queue.lifecycle.endings import PARENT_ENDED
from tessera.queue.lineage.links import Links, Prerequisite, takes_successor, waiters_of
from tessera.queue.lineage.step_history import Cleanups, Plan, plans_of, predates_plans
from tessera.queue.parking import blocked_tasks, rivals
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, new_tasks, routes, tasks, titles
from tessera.queue.state.transitions import NewTask
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction

_INPUTS_REMOVED: Final = (
    "erasure or retention has removed a required child, dependency or output, or an import left it out: "
    "enqueue the work again"
)
_NO_PLAN: Final = (
    "the task failed under an earlier version of Tessera, which did not record what its handlers did. Retry "
    "it once without `from_failure` (`--from-failure`): it replays the failure, repeats no finished step, "
    "and records that. Then retry the new task from the failure"
)


class Handled(NamedTuple):
    """What a task's exception handlers did after its failure, and what that means for a plain retry."""

    task_id: str
    title: str
    steps: list[str] | None
    warning: str


class Selected(Struct, frozen=True):
    """One task to requeue, and the new task that will replace it.

    Attributes:
        task_id: The id of the task that was selected.
        source: The row to copy: the selected task, or its current copy if it was requeued before.
        new: The task to create.
        plan: What the new task discards, if it continues from the failure.
    """

    task_id: str
    source: TaskRow
    new: NewTask
    prerequisites: list[Prerequisite]
    from_scratch: bool
    is_listed: bool  # false for a child that is included only because it was cancelled with its parent
    plan: Plan | None


class Selection:
    """The tasks that one transaction requeues.

    At most one task is selected from each lineage (chain of requeues).
    """

    def __init__(
        self,
        tx: Transaction,
        runtime: Runtime,
        caller: Caller,
        named: Sequence[TaskRow],
        *,
        from_failure: bool = False,
        is_preview: bool = False,
    ) -> None:
        self._tx = tx
        self._runtime = runtime
        self._caller = caller
        self._from_failure = from_failure
        self._is_preview = is_preview
        self._plans: dict[int, Plan] = {}
        self.handled: dict[int, Handled] = {}  # in a preview, by the source's serial
        self.links = Links(tx)
        self.selected: dict[int, Selected] = {}  # by the lineage's origin
        self.refused: dict[str, str] = {}  # rejection reasons by id, for tasks selected implicitly
        self._briefs: dict[int, briefs.Brief] = {}
        self._titles: dict[int, str] = {}
        self._awaiting: set[int] = set()  # the sources that were waiting for a message or for budget
        self._dropped: set[int] = set()  # the sources that have lost against a competing attempt
        self._keys = new_tasks.Inheritance(tx)
        self.cleanups = Cleanups(tx, self.links)
        self._load(row.serial for row in named)

    @property
    def new_ids(self) -> dict[str, str]:
        """A map from the id of each selected task to the id of the new task that will replace it."""
        return {
            selected.task_id: selected.new.task_id
            for selected in self.selected.values()
            if selected.is_listed
        }

    def current(self, task: TaskRow) -> TaskRow:
        """Return the current replacement of a requeued task, or `task` itself if it has none."""
        return self.links.current(task.serial)

    def continued_as(self, task: TaskRow) -> str | None:
        """Return the id of the task that replaces a failed task, or None if there is none.

        This includes a replacement that the current requeue request is about to create.
        """
        if selected := self.selected.get(self.links.lineages.origin(task.serial)):
            return selected.new.task_id
        current = self.current(task)
        if current.state not in ENDED:
            return current.task_id
        later = self.links.lineages.successor(task.serial)
        return None if later is None else later.task_id

    def failed_prerequisites(self) -> dict[str, list[str]]:
        """Map the id of each selected task to the ids of its failed children and dependencies.

        If a child or dependency has been requeued before, the ids of the original and all its replacements
        are listed.
        """
        members = self.links.lineages.members
        refused: dict[str, list[str]] = {task_id: [] for task_id in self.refused}
        return refused | {
            selected.task_id: [
                task_id
                for prerequisite in selected.prerequisites
                if prerequisite.task.state in FAILED
                for task_id in [member.task_id for member in members(prerequisite.task.serial)]
                or [prerequisite.task.task_id]
            ]
            for selected in self.selected.values()
        }

    def add(self, task: TaskRow, *, from_scratch: bool = False, is_listed: bool = True) -> None:
        """Add a finished task to the set of tasks to requeue.

        Call this only if `self.current(task)`, the task's current copy, has finished.

        Raises:
            TesseraError: The caller may not start the task, data that the task needs is gone, or another
                task holds the same unique key.
        """
        source = self.current(task)
        require_task_access(self._caller, tasks.queue_of(self._tx, source).name, source.kind)
        may_start(self._caller, source.effect)
        if source.serial in self._dropped:
            raise InvalidState(rivals.NOT_RETRIED)
        brief = self._briefs.get(source.serial)
        if brief is None:
            raise InvalidState("the task's stored input (`brief`) is damaged: enqueue the task again")
        needed = [link for link in self.links.prerequisites(source) if not (from_scratch and link.is_child)]
        if self._is_preview and not from_scratch:
            self._note_handlers(source, brief)
        plan = self._plan(source) if self._from_failure else None
        if plan is not None:
            origin = self.links.lineages.origin
            needed = [link for link in needed if origin(link.task.serial) not in plan.dropped]
        if self.links.lacks_input(source, needed):
            raise InvalidState(_INPUTS_REMOVED)
        self.cleanups.check(source, self.selected, from_scratch=from_scratch, from_failure=self._from_failure)
        lineage = self.links.lineages.serials(source.serial)
        new = self._keys.take(self._successor(source, brief), lineage)
        if (route := routes.route_of(source)) and not from_scratch and source.state != DONE:
            new = routes.routed(new, route)
        self.selected[lineage[0]] = Selected(task.task_id, source, new, needed, from_scratch, is_listed, plan)
        if not from_scratch:
            self.cleanups.supersede(source)

    def add_downstream(self, named: Sequence[TaskRow]) -> None:
        """Also select the dead parents and dead dependents of the tasks in `named`, recursively.

        These tasks may have died only because a task in `named` produced no result, so they deserve another
        run too.
        """
        resolved = [row.serial for row in named if self.continued_as(row) is not None]
        if not resolved:
            return
        seeds = sorted({item for serial in resolved for item in self.links.lineages.serials(serial)})
        reachable = [item.value for item in self._tx.all("failed_downstream", serials=json_text(seeds))]
        self._load(reachable)
        lineages = self.links.lineages
        waiters = waiters_of(self._tx, lineages, reachable, DEAD)
        self._load(item.waiter for links in waiters.values() for item in links)
        self.links.load_rows(item.waiter for links in waiters.values() for item in links)
        todo = deque(map(lineages.origin, resolved))
        while todo:
            for link in waiters.pop(todo.popleft(), ()):
                row = self.links.rows[link.waiter]
                is_dismissed = row.cancel_reason is not None
                if not is_dismissed and self.continued_as(row) is None and self._add_unnamed(row):
                    todo.append(lineages.origin(row.serial))

    def add_needed_children(self) -> None:
        """Also select the children that must run again when their parent is requeued.

        - If the parent died because children failed, select its dead and cancelled children, except those
          whose failure it has handled.
        - Otherwise select the children that were cancelled because the parent died or was cancelled.
        - If it continues from the failure, also select the failed children of the calls that run again.
        """
        parents = list(self.selected.values())
        origin = self.links.lineages.origin
        while parents:
            handled_by_parent = self._died_of_children(parents)
            children = [
                (link.task, parent.source.serial in handled_by_parent)
                for parent in parents
                for link in parent.prerequisites
                if link.is_child
                and link.task.state in FAILED
                and (
                    _is_blamed(link.task, handled_by_parent.get(parent.source.serial))
                    or _cancelled_together(parent.source, link.task)
                    or (parent.plan and origin(link.task.serial) in parent.plan.retried)
                )
            ]
            self._load(child.serial for child, _ in children)
            parents = [
                self.selected[origin(child.serial)]
                for child, is_listed in children
                if origin(child.serial) not in self.selected and self._add_unnamed(child, is_listed=is_listed)
            ]

    def warnings(self) -> dict[str, str]:
        """Return warnings about requeuing the selected tasks, keyed by task id.

        There are two cases:

        - A selected task needs the result of a failed task that is not selected.
        - Another task needed a selected task's result, but has stopped waiting and will not get the new
          result.
        """
        return self._without_prerequisite() | self._left_behind()

    def _plan(self, source: TaskRow) -> Plan | None:
        """Return what a task discards to continue from its failure, or None if no handler has run."""
        if plan := self._plans.get(self.links.with_history(source).serial):
            return plan
        if predates_plans(source):
            raise InvalidState(_NO_PLAN)
        return self.cleanups.plan(source) if self.cleanups.has_begun(source) else None

    def _note_handlers(self, source: TaskRow, brief: briefs.Brief) -> None:
        """For a preview, record what the task's exception handlers did, if that affects a plain retry."""
        plan = self._plans.get(self.links.with_history(source).serial)
        if self.cleanups.has_begun(source):
            steps = self.cleanups.plan(source).steps or None
            warning = "A plain retry is refused, because the task's clean-up may have undone its steps."
        elif plan and plan.failed_step:
            steps = plan.steps
            warning = f"A plain retry will replay the failure of {plan.failed_step!r}."
        elif plan and plan.steps:
            steps = plan.steps
            warning = "A plain retry keeps the steps that followed the failure, and may fail again."
        elif predates_plans(source):
            steps = None
            warning = (
                "A plain retry will replay the failure. The task failed under an earlier version, so it "
                "needs one such retry before it can continue from the failure."
            )
        else:
            return
        title = titles.of_task(self._titles.get(source.serial), brief.text) or source.kind
        self.handled[source.serial] = Handled(
            source.task_id, titles.displayed(title, brief.text), steps, warning
        )

    def _died_of_children(self, parents: Iterable[Selected]) -> dict[int, set[str]]:
        """Map each parent that died of its children to the ids of those whose failure it has handled."""
        serials = [
            parent.source.serial
            for parent in parents
            if parent.source.state == DEAD and parent.source.children
        ]
        # The output of such a parent begins with these fields, and may also have a list named "handled".
        start = json_text(FAILED_CHILDREN).removesuffix("}")
        rows = self._tx.all("died_with_output", serials=json_text(serials), start=start) if serials else []
        listed = {row.serial: json.decode(row.output).get("handled", []) for row in rows}
        return {serial: set(map(str, ids)) for serial, ids in listed.items() if isinstance(ids, list)}

    def _without_prerequisite(self) -> dict[str, str]:
        """Warn about each selected task that has a failed child or dependency which is not selected."""
        origin = self.links.lineages.origin
        return {
            selected.new.task_id: (
                f"The successor of {selected.task_id} runs without the result of {link.task.task_id}, "
                f"which is {STATE_WORDS[link.task.state]}. If it needs that result, cancel it and retry both."
                if link.is_child or not blocked_tasks.is_marked(selected.source)
                else f"{selected.task_id} depends on {link.task.task_id}, which is "
                f"{STATE_WORDS[link.task.state]}. If that task must succeed first, retry it too."
            )
            for selected in self.selected.values()
            for link in selected.prerequisites
            if link.task.state in FAILED and origin(link.task.serial) not in self.selected
        }

    def _left_behind(self) -> dict[str, str]:
        """Warn about each parent or dependent that will not get the result of a successor."""
        if not self.selected:
            return {}
        lineages = self.links.lineages
        waiters = waiters_of(self._tx, lineages, self.selected, READY, LEASED, DONE, DEAD)
        parents = {link.waiter for links in waiters.values() for link in links if link.is_child}
        missed = {link.waiter: self.selected[origin] for origin, links in waiters.items() for link in links}
        waits = suspensions.of_tasks(self._tx, missed)
        rows = tasks.numbered(self._tx, missed)
        with_groups = suspensions.with_groups(self._tx, waits)
        adopting = {
            serial
            for serial, row in rows.items()
            if takes_successor(row, waits.get(serial))
            or (serial in parents and serial in with_groups and row.state not in ENDED)
        }
        lineages.load(missed)
        unresolved = [
            serial
            for serial in sorted(missed.keys() - adopting)
            if lineages.origin(serial) not in self.selected and lineages.successor(serial) is None
        ]
        return {
            row.task_id: _warning(row, missed[row.serial].task_id)
            for row in map(rows.__getitem__, unresolved)
            if sees_queue(self._caller, tasks.queue_of(self._tx, row).name) and not row.cancel_reason
        }

    def _add_unnamed(self, task: TaskRow, *, is_listed: bool = True) -> bool:
        """Select a related task. If it cannot be requeued, record the reason and return False."""
        try:
            self.add(task, is_listed=is_listed)
        except TesseraError as error:
            self.refused[task.task_id] = error.detail
            return False
        return True

    def _load(self, serials: Iterable[int]) -> None:
        sources = [row for row in self.links.load(serials) if row.state in ENDED]
        if sources:
            self.cleanups.load(sources)
            if self._from_failure or self._is_preview:
                self._plans |= plans_of(self._tx, [self.links.with_history(row).serial for row in sources])
            self._briefs |= briefs.each_intact(self._tx, sources)
            self._titles |= handover.stored_titles(self._tx, [row.serial for row in sources])
            self._dropped.update(tasks.winners_of(self._tx, (row.serial for row in sources)))
            delayed = (row.serial for row in sources if row.state == CANCELLED and row.not_before)
            self._awaiting |= suspensions.suspended(self._tx, delayed)
            lineages = self.links.lineages
            self._keys.load({serial: row.queue for row in sources for serial in lineages.serials(row.serial)})

    def _successor(self, source: TaskRow, brief: briefs.Brief) -> NewTask:
        task_id = self._runtime.new_id("t_")
        title = self._titles.get(source.serial)
        new = replace(new_tasks.copy_of(self._tx, source, task_id, brief, title), requeued_from=source.serial)
        if source.state != CANCELLED:
            return new
        not_before, cancel_at = (
            at if at is not None and at > new.now else None for at in (source.not_before, source.cancel_at)
        )
        # The successor is not suspended, so nothing would end such a delay early.
        return replace(
            new, not_before=None if source.serial in self._awaiting else not_before, cancel_at=cancel_at
        )


def check_mode(from_scratch: bool, from_failure: bool, on_change: str | None) -> None:
    """Raise `InvalidRequest` if a requeue names two places to start from."""
    if on_change and (from_scratch or from_failure):
        raise InvalidRequest(
            "on_change: cannot be combined with `from_scratch` or `from_failure`; choose one"
        )
    if from_scratch and from_failure:
        raise InvalidRequest("from_failure: cannot be combined with `from_scratch`; choose one")


def _warning(waiter: TaskRow, requeued_id: str) -> str:
    advice = " Requeue it too, or use the downstream option." if waiter.state == DEAD else ""
    return (
        f"Task {waiter.task_id} is already {STATE_WORDS[waiter.state]} and will not get the new result of "
        f"{requeued_id}.{advice}"
    )


def _is_blamed(child: TaskRow, handled: set[str] | None) -> bool:
    """Return True if a parent died of failed children, and had not handled this child's failure."""
    return handled is not None and child.task_id not in handled


def _cancelled_together(parent: TaskRow, child: TaskRow) -> bool:
    """Return True if a child was cancelled only because its parent has ended."""
    if parent.state == DEAD:
        return (child.state, child.cancel_reason) == (CANCELLED, PARENT_ENDED)
    same_end = (parent.updated_at, parent.cancel_reason) == (child.updated_at, child.cancel_reason)
    return parent.state == child.state == CANCELLED and same_end
