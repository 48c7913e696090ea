"""Compare a plan with its stored tasks, enqueue the new ones, and update those that are still queued.

Every write is idempotent and dependencies are stored first, so an interrupted run can simply be repeated.

A task's *brief* is its input, with the instructions under "do". A *join* is a task that only waits for
others. A coding task is done once its work is delivered, usually into the *target* branch.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cached_property
from itertools import groupby
from typing import Final

from tessera.api.keys import is_admin
from tessera.changes import steering
from tessera.changes.acceptance import REPORT
from tessera.changes.assignments import assignment_in
from tessera.changes.change import Ending, Phase
from tessera.changes.lookups import find_change
from tessera.changes.names import JOIN_KIND
from tessera.core.limits import DEPENDENCIES_PER_TASK_MAX
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import DEPTH, ORIGIN, origin_of, recipient_of
from tessera.library import Tessera
from tessera.plans import identity, matching
from tessera.plans.model import Item, Plan
from tessera.plans.tasks import JOIN_PREFIX, PlannedTask
from tessera.queue.models import TaskView

UNSTARTED: Final = ("ready", "waiting")
_FINAL_RESULT: Final = ("finished", "answer")  # fields of an agent's checkpoint until version 0.9
_WORKED_ON: Final = "\n\nEarlier tasks have worked on these steps. Check what the repository already has:"


class Status(StrEnum):
    """The result of comparing a plan item with its stored task. The values are shown to the user."""

    NEW = "new"
    DONE = "already done"
    QUEUED = "already queued"
    UPDATED = "updated"  # its text or priority is edited in place
    REPLACED = "replaced"  # the store cannot edit dependencies, locks or the effect class
    FAILED = "failed earlier"
    REJECTED = "rejected earlier"
    CANCELLED = "cancelled earlier"
    MISSING = "not in the target"
    UNKNOWN = "of unknown outcome"
    AGAIN = "to run again"
    HELD = "held back"  # it needs an item that is not done and has no task, so it gets none either


ENQUEUED: Final = (Status.NEW, Status.REPLACED, Status.AGAIN)
WRITTEN: Final = (*ENQUEUED, Status.UPDATED)
STOPPED: Final = (Status.FAILED, Status.REJECTED, Status.CANCELLED)
NOT_RUN: Final = (Status.DONE, *STOPPED, Status.MISSING, Status.UNKNOWN, Status.HELD)


@dataclass
class History:
    """What is known about a plan's items beyond the states of their stored tasks.

    Attributes:
        statuses: The items that are not done, although their tasks are done or have been removed.
        holding: Those of them whose dependents must not be enqueued.
        ticked: The items that run again although the file marks them as done.
        dropped: The ids of the tasks to cancel, because the user has removed their items.
        merged: The ids of the unfinished tasks whose work has just reached the target.
    """

    statuses: dict[Item, Status] = field(default_factory=dict)
    holding: set[Item] = field(default_factory=set)
    ticked: set[Item] = field(default_factory=set)
    dropped: set[str] = field(default_factory=set)
    merged: set[str] = field(default_factory=set)


@dataclass
class Counts:
    """The result of comparing a plan with the tasks in a queue.

    Attributes:
        statuses: The status of each unfinished plan item, such as new or already queued.
        unmatched: Unfinished tasks in the queue that came from a plan but are not in this one.
        unmatched_landings: Such tasks whose agent has already finished once.
        closed: The tasks that are cancelled because their items are no longer open, by id.
        numbers: The number by which commands know an item's task, if it has one.
        unstarted: The items whose tasks have yet to start.
        outdated: The stored task of each item that is updated or replaced.
        refused: The plan's warnings about edits that cannot be applied.
    """

    statuses: dict[Item, Status] = field(default_factory=dict)
    unmatched: list[TaskView] = field(default_factory=list)
    unmatched_landings: list[TaskView] = field(default_factory=list)
    closed: dict[str, TaskView] = field(default_factory=dict)
    numbers: dict[Item, int] = field(default_factory=dict)
    unstarted: set[Item] = field(default_factory=set)
    outdated: dict[Item, TaskView] = field(default_factory=dict)
    refused: list[str] = field(default_factory=list)

    @property
    def unlisted(self) -> list[TaskView]:
        """The tasks in `unmatched` that are not running."""
        return [task for task in self.unmatched if task.state in UNSTARTED]

    @property
    def has_changes(self) -> bool:
        """True if storing the plan enqueues, edits or cancels a task."""
        return bool(self.closed) or any(status in WRITTEN for status in self.statuses.values())

    @property
    def totals(self) -> Counter[Status]:
        """The number of plan items with each status, such as new or done."""
        return Counter(self.statuses.values())


def compare(
    store: Tessera, plan: Plan, planned: Sequence[PlannedTask], queue: str, history: History | None = None
) -> Counts:
    """Report which of the planned tasks are new, changed or already in `queue`, without writing.

    `planned` is modified: a task that is already in the queue gets its existing id. Any warnings are added to
    `plan`.
    """
    return _Changes(store, plan, planned, queue, history or History()).counts


def store(
    store: Tessera,
    plan: Plan,
    planned: Sequence[PlannedTask],
    queue: str,
    history: History | None = None,
    *,
    as_job: bool = False,
) -> Counts:
    """Enqueue the new tasks in `planned`, update the changed ones, and return what `compare` would.

    With `as_job`, the new tasks join the job of the queue's unfinished plan items, or else form a new one.
    """
    changes = _Changes(store, plan, planned, queue, history or History())
    if as_job:
        changes.label_job()
    changes.write()
    return changes.counts


class _Changes:
    """The enqueues, edits and cancellations that bring a queue's tasks in line with a plan."""

    def __init__(
        self, store: Tessera, plan: Plan, planned: Sequence[PlannedTask], queue: str, history: History
    ) -> None:
        self._history = history
        self._holding: set[str] = set()  # the planned ids of the tasks for which others are held back
        self._store = store
        self._plan = plan
        self._queue = queue
        self._stored = stored = matching.StoredTasks(store, queue)
        self._ids: dict[str, str] = {}  # from the planned id to the one in the store
        self._new: dict[str, PlannedTask] = {}
        self._edited: dict[str, PlannedTask] = {}
        self._cancelled: dict[str, Ending] = {}  # by id
        self._fingerprints: dict[str, int] = {}
        self._overtaken: list[str] = []  # in a sequential run: unfinished tasks that the last item passed
        self._last_number = max((identity.number_in(task.brief) for task in stored.from_plans), default=0)
        self.counts = Counts()
        matched, self._sources = matching.match(plan, stored)
        listed = {*matched.values()}
        parts = matching.earlier_parts(plan, stored, listed)
        for task in planned:
            if task.is_join or task.item not in parts:
                self._add(task, matched.get(task.item))
            else:
                self._add_in_place_of(task, matched.get(task.item), parts[task.item])
        for item in (item for item in plan.items if item.skipped):
            # An item that was stored separately keeps its task if the merged text cannot reach an agent.
            if self.counts.statuses.get(item.merged_into or item) in (None, *WRITTEN):
                self._close(item, [matched.get(item), *parts.get(item, {}).values()])
        listed.update(task_id for ids in parts.values() for task_id in ids.values() if task_id)
        unlisted = [
            stored_task.task_id for stored_task in stored.from_plans if stored_task.task_id not in listed
        ]
        for old in self._unfinished(unlisted):
            if stored.is_past_first_run(old):
                self.counts.unmatched_landings.append(old)
            elif old.task_id in history.dropped:
                self._cancelled[old.task_id] = Ending.CLOSED_IN_PLAN
                self.counts.closed[old.task_id] = old
            else:
                self.counts.unmatched.append(old)

    def label_job(self) -> None:
        """Give the new tasks the labels of a job, as if a lead had delegated them."""
        unfinished = self._unfinished(task.task_id for task in self._stored.from_plans)
        origins = ((task.labels or {}).get(ORIGIN) for task in unfinished)
        origin = next(filter(None, origins), origin_of(" ".join(["plan", *self._new])))
        for task in self._new.values():
            if not task.is_join:
                task.request["labels"] = {ORIGIN: origin, DEPTH: "1"}

    def write(self) -> None:
        """Apply the changes. Agents may have started or finished some tasks since those were read."""
        self._keep(self._cancel())
        for task_id, task in self._edited.items():
            fields = {name: task.request[name] for name in ("brief", "title", "priority")}
            if self._store.edit_tasks([task_id], **fields).passed_over:
                self.counts.statuses[task.item] = self._refuse_change(task.item, task_id)
        needed: set[str] = set()
        for task in reversed(self._new.values()):
            if not task.is_join or task.task_id in needed:
                needed.update((task.task_id, *task.request.get("needs", ())))
        for task in self._new.values():  # the tasks of a batch would be equally old, and start in any order
            if task.task_id in needed:
                self._store.enqueue(task.request)

    def _keep(self, ended: set[str]) -> None:
        """Withdraw the replacements of tasks that ended before they could be cancelled."""
        kept: dict[str, str] = {}  # from the replacement's id to the stored one
        for task in list(self._new.values()):
            old = self.counts.outdated.get(task.item)
            if old and old.task_id in ended and not task.is_join:
                kept[task.task_id] = old.task_id
                del self._new[task.task_id]
                task.task_id = old.task_id
                self.counts.statuses[task.item] = self._refuse_change(task.item, old.task_id)
            elif after := task.request.get("needs"):
                task.request["needs"] = [kept.get(dependency, dependency) for dependency in after]
        for task_id in sorted(ended & self.counts.closed.keys()):
            self.counts.unmatched_landings.append(self.counts.closed.pop(task_id))

    def _close(self, item: Item, task_ids: Sequence[str | None]) -> None:
        """Cancel the unstarted tasks of an item that was ticked, or is skipped for another reason."""
        for task in self._unfinished(task_ids):
            source = identity.source_in(task.brief)
            if source and source.was_ticked:
                continue
            if self._may_replace([task]):
                self._cancelled[task.task_id] = Ending.CLOSED_IN_PLAN
                self.counts.closed[task.task_id] = task
            else:
                started = f"has already started. To stop it: tessera tasks cancel {task.task_id}"
                why = started if self._may_edit else "can be cancelled only with an admin key"
                self._refuse(item, f"is skipped ({item.skipped}), but its task {task.task_id} {why}")

    def _refuse(self, item: Item, why: str) -> None:
        self._plan.warn(item, why)
        self.counts.refused.append(self._plan.remarks[-1].text)

    def _refuse_change(self, item: Item, task_id: str) -> Status:
        """Warn that an edit cannot reach a task that has started or ended. Return the item's status."""
        task = self._store.task(task_id, follow=True)
        found = find_change(self._store, task_id)
        if task.state in ENDED_STATES or (found and found.change.phase is Phase.LANDING):
            self._refuse(
                item, f"is not queued, so changes do not reach it. Use: tessera retry {task_id} -m TEXT"
            )
        else:
            self._refuse(
                item, f"has already started, so changes do not reach it. Use: tessera tell {task_id} TEXT"
            )
        return Status.QUEUED

    def _add_in_place_of(
        self, task: PlannedTask, stored_id: str | None, parts: dict[Item, str | None]
    ) -> None:
        """Add a task for an item whose steps were separate tasks, unless those have started."""
        latest = {part: self._stored.latest(task_id) for part, task_id in parts.items() if task_id}
        done = [part for part, old in latest.items() if old is None or old.state == "done"]
        unfinished = self._unfinished(parts.values())
        if stored_id is None and (len(done) == len(parts) or not self._may_replace(unfinished)):
            self._plan.warn(task.item, "was stored as one task for each of its steps, and stays so")
            self.counts.statuses[task.item] = Status.QUEUED if unfinished else Status.DONE
            last_id = unfinished[-1].task_id if unfinished else str(parts[done[-1]])
            self._register(task, last_id)
            return
        if self._may_replace(unfinished):
            self._cancelled |= dict.fromkeys((old.task_id for old in unfinished), Ending.REPLACED)
        if done:
            task.request["brief"]["do"] += _WORKED_ON + "".join(f"\n- {part.title}" for part in done)
        self._add(task, stored_id)

    def _unfinished(self, task_ids: Iterable[str | None]) -> list[TaskView]:
        tasks = (self._stored.unfinished(task_id) for task_id in task_ids if task_id)
        unmerged = (task for task in tasks if task and task.task_id not in self._history.merged)
        return [task for task in unmerged if task.queue == self._queue]

    def _may_replace(self, tasks: Sequence[TaskView]) -> bool:
        return not tasks or (self._may_edit and not any(map(self._has_started, tasks)))

    def _add(self, task: PlannedTask, stored_id: str | None) -> None:
        """Translate a planned task's dependencies to their stored ids, and record what to write for it."""
        request = task.request
        is_held = not self._holding.isdisjoint(request.get("needs", ()))
        after = [self._ids[name] for name in request.get("needs", ()) if name in self._ids]
        after = list(dict.fromkeys([*after, *self._overtaken]))[:DEPENDENCIES_PER_TASK_MAX]
        if "needs" in request:
            request["needs"] = after
        if not task.is_join:
            task_id = self._add_item(task, stored_id, after, is_held)
        elif is_held:
            self._holding.add(task.task_id)
            return
        else:
            task_id = self._add_join(task, after)
        self._register(task, task_id)
        if self._plan.has_chosen_order and task.item not in self._plan.out_of_order:
            self._overtaken = self._overtaken_by(task_id, after)

    def _add_join(self, task: PlannedTask, after: list[str]) -> str:
        """Add a task that only waits for the tasks in `after`, and return its id."""
        task_id = JOIN_PREFIX + identity.digest(*after)
        while self._stored.is_taken(task_id) and not self._is_usable(task_id):
            task_id = JOIN_PREFIX + identity.digest(task_id)
        self._new[task_id] = task
        self._fingerprints[task_id] = self._fingerprint(after)
        return task_id

    def _add_item(self, task: PlannedTask, stored_id: str | None, after: list[str], is_held: bool) -> str:
        """Decide whether an item's task is new, changed or unchanged, and return its id in the store."""
        source = task.request["brief"][identity.SOURCE]
        source["id"] = self._sources[task.item].id
        status = self._history.statuses.get(task.item) or self._status(task, stored_id, after, is_held)
        task_id = self._id_for(task, status, stored_id or source["id"])
        if is_held and status in ENQUEUED:
            status = Status.HELD
        if status is Status.HELD or task.item in self._history.holding:
            self._holding.add(task.task_id)
        if task.item in self._history.ticked:
            source["was_ticked"] = True
        if status in ENQUEUED:
            self._new[task_id] = task
        self.counts.statuses[task.item] = status
        old = self._stored.latest(stored_id) if stored_id else None
        self._number(task, old, status)
        if status in WRITTEN or (old and old.state in UNSTARTED and not old.attempts):
            self.counts.unstarted.add(task.item)
        if old and status in STOPPED and _has_new_text(task, old):
            self._refuse_change(task.item, old.task_id)
        return task_id

    def _number(self, task: PlannedTask, old: TaskView | None, status: Status) -> None:
        """Give an item the number of its `old` task, so that earlier previews stay valid."""
        number = identity.number_in(old.brief) if old else 0
        if not number and status in WRITTEN:
            self._last_number += 1
            number = self._last_number
        if number:
            task.request["brief"][identity.SOURCE]["number"] = number
            self.counts.numbers[task.item] = number

    def _overtaken_by(self, task_id: str, after: list[str]) -> list[str]:
        """Return the tasks in `after` that are not done, and that `task_id` has started ahead of."""
        if task_id in self._new:
            return []
        task = self._stored.latest(task_id)
        awaited = task.depends_on if task else ()
        # The fingerprint of a finished task is 0.
        return [other for other in after if other not in awaited and self._fingerprint([other])]

    def _id_for(self, task: PlannedTask, status: Status, task_id: str) -> str:
        """Return `task_id`, or another id if the item needs a new task and that one is taken."""
        if status is Status.REPLACED:
            return identity.replacement_id(task.task_id, task_id)
        while status is Status.AGAIN and self._stored.is_taken(task_id):
            task_id = identity.replacement_id(task.task_id, task_id)
        while status is Status.NEW and task_id in self._stored.by_id:  # that task's item has moved
            task_id = identity.ID_PREFIX + identity.digest(task_id)
        return task_id

    def _register(self, task: PlannedTask, task_id: str) -> None:
        """Give a planned task its id in the store, and make later tasks wait for that."""
        if task_id in self._new:
            self._ids[task.task_id] = task_id
        elif latest := self._stored.latest(task_id):  # nothing can wait for a removed task
            self._ids[task.task_id] = latest.task_id
        task.task_id = task.request["task_id"] = task_id

    def _is_usable(self, join_id: str) -> bool:
        join = self._stored.latest(join_id)
        return join is not None and join.state != "cancelled"

    def _status(self, task: PlannedTask, stored_id: str | None, after: list[str], is_held: bool) -> Status:
        """Compare an item with its stored task, and record any edit or cancellation that it needs."""
        if stored_id is None:
            return Status.NEW
        old = self._stored.latest(stored_id)
        if old is None or old.state == "done":
            return Status.DONE
        if self._stored.ending(old) is Ending.REJECTED:
            self._plan.warn(task.item, f"was rejected. To try again: tessera retry {stored_id} -m COMMENT")
            return Status.REJECTED
        if old.state == "cancelled":
            return Status.REPLACED if self._stored.has_left_plan(old) else Status.CANCELLED
        if old.state == "dead":
            self._plan.warn(task.item, f"failed earlier. To retry it: tessera retry {old.task_id}")
            return Status.FAILED
        if old.queue != self._queue:
            self._plan.warn(task.item, f"is already on the queue {old.queue}, and stays there")
            return Status.QUEUED
        if self._stored.is_past_first_run(old):  # its order and priority no longer matter
            is_edited = _has_new_text(task, old) or _has_new_proof(task, old)
            return self._refuse_change(task.item, stored_id) if is_edited else Status.QUEUED
        request = task.request
        source = identity.source_in(old.brief)
        has_new_rules = (
            is_held
            or self._fingerprint(after) != self._fingerprint(old.depends_on)
            or request.get("effect_class", "read") != old.effect_class
            or request.get("recipient") not in (None, recipient_of(old.labels))
            or (source is not None and list(source.alone) != task.item.alone)
            or (source is not None and old.brief.get(REPORT, False) != task.item.is_report)
            or _has_new_proof(task, old)
        )
        if not (has_new_rules or _has_new_text(task, old) or request["priority"] != old.priority):
            return Status.QUEUED
        if self._has_started(old):
            return self._refuse_change(task.item, old.task_id)
        if not self._may_edit:
            self._refuse(
                task.item, "has changed, but stays as it was stored. Only an admin key can update it"
            )
            return Status.QUEUED
        self.counts.outdated[task.item] = old
        if has_new_rules:
            self._cancelled[old.task_id] = Ending.REPLACED
            return Status.REPLACED
        self._edited[old.task_id] = task
        return Status.UPDATED

    @cached_property
    def _may_edit(self) -> bool:
        """True if the API key may edit and cancel tasks."""
        return is_admin(self._store)

    def _has_started(self, task: TaskView) -> bool:
        """Return True if the task is running or finished, or has child tasks or a checkpoint.

        A task that was claimed and then released untouched does not count. Nor does a checkpoint that a retry
        has inherited, unless it holds an agent's final result, in which case no agent would read an edit.
        """
        if task.state not in UNSTARTED or task.children or self._stored.is_past_first_run(task):
            return True
        if not (task.attempts or task.requeued_from):
            return False
        checkpoint = self._store.handover(task.task_id).checkpoint
        if checkpoint is None:
            return False
        if task.requeued_from is None:
            return True
        if steering.attempt_phase(checkpoint) in ("reported", "committed"):
            return True
        if isinstance(checkpoint, dict) and any(checkpoint.get(name) is not None for name in _FINAL_RESULT):
            return True
        return bool(task.attempts) and checkpoint != self._store.handover(task.requeued_from).checkpoint

    def _fingerprint(self, task_ids: Iterable[str]) -> int:
        """Hash a task's dependencies, `task_ids`, to detect whether they have changed.

        Finished tasks are left out, because they no longer hold anything back. A join task (a no-op that only
        waits for other tasks) is replaced by the tasks that it waits for.
        """
        total = 0
        for task_id in task_ids:
            if task_id not in self._fingerprints:
                task = self._stored.latest(task_id)
                if task is None:
                    value = hash(task_id) if task_id in self._new else 0
                elif task.kind == JOIN_KIND:
                    value = self._fingerprint(task.depends_on)
                else:
                    value = 0 if task.state == "done" else hash(task.task_id)
                self._fingerprints[task_id] = value
            total += self._fingerprints[task_id]
        return total

    def _cancel(self) -> set[str]:
        """Cancel the tasks that an edit of the plan has replaced or closed. Return those that go ahead.

        A join task, which does no work and only bundles dependencies, is cancelled too if it waits for a
        cancelled task. Dependents are cancelled first, because cancelling their dependency would let them
        start.
        """
        obsolete: dict[str, Ending] = {}
        for task in self._stored.by_id.values():
            is_obsolete_join = task.kind == JOIN_KIND and not obsolete.keys().isdisjoint(task.depends_on)
            if task.task_id in self._cancelled or is_obsolete_join:
                obsolete[task.task_id] = self._cancelled.get(task.task_id, Ending.REPLACED)
        missed: set[str] = set()
        groups = groupby(
            reversed(obsolete), lambda task_id: (obsolete[task_id], task_id in self._stored.changes)
        )
        for (ending, is_change), task_ids in groups:
            if is_change:
                missed.update(task_id for task_id in task_ids if not self._stop(task_id, ending))
            else:
                missed.update(self._store.cancel_tasks([*task_ids], matching.REASONS[ending]).passed_over)
        return {task_id for task_id in missed if self._store.task(task_id).state not in ("dead", "cancelled")}

    def _stop(self, task_id: str, ending: Ending) -> bool:
        """Stop a change, unless its agent has finished since it was read."""
        is_working = self._store.code_change(task_id).change.phase is Phase.WORKING
        return is_working and steering.stop(self._store, task_id, ending, matching.REASONS[ending])


def _has_new_proof(task: PlannedTask, old: TaskView) -> bool:
    return assignment_in(task.request["brief"], "").proof != assignment_in(old.brief, "").proof


def _has_new_text(task: PlannedTask, old: TaskView) -> bool:
    return identity.source_in(old.brief) is not None and task.request["brief"]["do"] != old.brief.get("do")
