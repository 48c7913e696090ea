"""Import tasks, with their links to other tasks and their unique keys.

Tasks are exported oldest first, so a task usually comes after its dependencies. But requeuing a dependency
replaces it with a newer task, which comes later. Such links wait in the `import_links` table until
`import_entries.py` creates them at the end of the import.

An entry is one line of the export, and the `Plan` collects a transaction's writes. A task's brief is its
input, and a parked task waits for human input. A task "with waits" is a durable one, which can run while its
children do. Leaves are what retention keeps of a deleted task.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import asdict

from tessera.access import grants
from tessera.changes import records
from tessera.core.limits import CHECKPOINT_BYTES_MAX, SECOND_US
from tessera.core.models import NULL, optional_document
from tessera.core.names import EFFECT_RANK
from tessera.core.states import (
    CANCELLED,
    CHILDREN,
    DEAD,
    DEPENDENCIES,
    ENDED,
    INPUT,
    NEW,
    READY,
    STATE_NUMBER,
    WAITING,
)
from tessera.core.text import label_text
from tessera.data.recall import index
from tessera.maintenance.entries import Entry, RecordEntry, TaskEntry, TaskProgress, references
from tessera.maintenance.import_data import add_tombstone
from tessera.maintenance.import_plan import HELD, Conflict, LeftOut, Plan, instant, instant_or_none
from tessera.monitoring.statistics.rows import UncountedChange
from tessera.queue.lifecycle import failures
from tessera.queue.limits import resources, task_groups
from tessera.queue.parking import input_schema
from tessera.queue.rows import KeyHolder, PortableColumns, QueueRow, TaskRow
from tessera.queue.state import briefs, label_index, new_tasks, removed_tasks, routes, tasks, titles
from tessera.queue.waits import suspensions

OTHER_TASK: Final = "another task has this id"
OUTDATED: Final = (
    "the store has an earlier state of this task, and an import never overwrites data: "
    "import into a new store"
)


class ImportedTask(PortableColumns, frozen=True):
    """The row of a task that is about to be imported."""

    kind: str
    effect: int


class Tasks:
    """Imports the tasks from one batch of export entries.

    It tracks whether each task is already in the store, was removed by retention, or is new.
    """

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        self._tx = plan.tx
        named = {
            name for entry in entries if not isinstance(entry, RecordEntry) for name in references(entry)
        }
        self.stored = tasks.tasks_by_id(plan.tx, sorted(named)) if named else {}
        self.removed = removed_tasks.of_tasks(plan.tx, named - self.stored.keys())
        waits = suspensions.of_tasks(plan.tx, (row.serial for row in self.stored.values()))
        self.with_waits = {task_id for task_id, row in self.stored.items() if row.serial in waits}
        self.new: dict[str, ImportedTask] = {}
        self.to_hold: set[QueueRow] = set()  # queues that receive tasks and that no import has paused yet
        self._epoch: int = plan.tx.one("epoch").value  # where fencing tokens continue after a restore
        self._holders = self._key_holders([entry for entry in entries if isinstance(entry, TaskEntry)])
        self._unread_by: dict[str, str] = {}  # by task id
        self._keys: dict[tuple[int, str], dict[str, object]] = {}

    def get(self, task_id: str | None) -> TaskRow | ImportedTask | None:
        """Return the task with this id from the store or from the planned import.

        Return None if there is no such task, or if the store and the export use this id for different tasks.
        """
        if task_id is None or task_id in self._plan.conflicts:
            return None
        return self.stored.get(task_id) or self.new.get(task_id)

    def take(self, entry: TaskEntry) -> bool:
        """Add a task to the import plan. Return False if the store already has the task."""
        plan = self._plan
        task_id = entry.task_id
        queue = plan.queue(entry.queue)
        if self._is_known(entry):
            self._report_missing_links(entry, is_new=False)
            stored = self.stored.get(task_id)
            if stored is not None:
                self._may_hold_key(entry, stored)
            return False
        if bytes(entry.brief) == bytes(NULL):
            raise LeftOut(
                "cannot import the task because its input (`brief`) was damaged in the original store: "
                "run `tessera verify` there"
            )
        grants.require_task_access(plan.caller, queue.name, entry.kind)
        grants.may_start(plan.caller, EFFECT_RANK[entry.effect_class])
        brief = briefs.accepted(entry.brief, "brief")
        schema = input_schema.stored_text(entry.input_schema, "input_schema")
        later = {other: instant(at, "later") for other, at in (entry.later or {}).items()}
        row = self._row(entry, queue)
        progress = _progress(entry)

        plan.add("import_task", row)
        plan.count(UncountedChange(row.created_at, row.queue, opened=1))
        if row.state in ENDED:
            plan.count(UncountedChange(row.updated_at, row.queue, opened=-1, dead=int(row.state == DEAD)))
        sha256 = briefs.digest(brief)
        title = titles.of_task(entry.title, brief)
        plan.add(
            "insert_brief",
            task_id=task_id,
            sha256=sha256,
            brief=brief,
            traceparent=entry.traceparent,
            layout=entry.layout or None,
            title=title,
        )
        if entry.waits:
            attempt = entry.attempts if entry.waits.suspended else None
            plan.add(
                "import_waits", task_id=task_id, attempt=attempt, needs_cleanup=int(entry.waits.needs_cleanup)
            )
            self.with_waits.add(task_id)
        if progress is not None:
            plan.add("import_progress", task_id=task_id, **progress)
        if entry.code_change:
            picked_parks = entry.picked_parks if isinstance(entry.picked_parks, int) else None
            plan.add("save_code_change", records.change_row(task_id, entry.code_change, picked_parks))
        if schema is not None:
            plan.add("import_park_schema", task_id=task_id, park=entry.parks, input_schema=schema)
        if row.state == DEAD:
            value = failures.tombstone(
                queue, task_id, row.kind, sha256, row.failures, row.last_error, row.updated_at
            )
            words = index.input_text(brief.encode()[: index.BRIEF_BYTES_READ], title)
            add_tombstone(plan, task_id, value, row.updated_at, words)
        lost = self._report_missing_links(entry, is_new=True)
        if entry.missing_inputs or (lost and row.state in (DEAD, CANCELLED)):
            plan.mark_incomplete(task_id, row.queue)
        self._link(entry, row, later)
        self._take_key(entry, row)
        self.new[task_id] = row
        if entry.unread_by:
            self._unread_by[task_id] = entry.unread_by
        if queue.paused < HELD:
            self.to_hold.add(queue)
        return True

    def close(self) -> None:
        """Finish a batch of imported tasks. Call this once all have been added.

        This plans the writes for their unique keys, concurrency limits, counts and events.
        """
        for _, row in sorted(self._keys.items()):
            self._plan.add("hold_unique_key", **row)
        unlimited = task_groups.missing_checks(self._tx, self.new.values())
        self._plan.then(partial(task_groups.enable_checks, self._tx, unlimited))
        self._plan.then(partial(label_index.add_to_sent_lists, self._tx, self._unread_by))
        self._plan.then(self._count_and_log)

    def _count_and_log(self) -> None:
        tx = self._tx
        new = self.new.values()
        task_groups.added(tx, new)
        task_groups.ready(tx, [task for task in new if task.state == READY and task.due is None])
        for task in new:
            tx.count(task.queue, NEW, task.state)
            for due in (task.due, task.cancel_at):
                if due is not None and task.state not in ENDED:
                    tx.alarm(task.queue, due)
            tx.event("imported", task.queue, task.task_id, key_id=self._plan.caller.key_id)

    def _is_known(self, entry: TaskEntry) -> bool:
        """Return True if the store has this task, or had it until retention removed it.

        Raise `Conflict` if a different task has the same id.
        """
        created_at = instant(entry.created_at, "created_at")
        if leaves := self.removed.get(entry.task_id):
            if leaves[-1].kind != entry.kind or leaves[0].at < created_at:
                raise Conflict(
                    f"{OTHER_TASK} (a deleted task, whose id stays reserved); "
                    "import the file into an empty store instead"
                )
            return True
        existing = self.stored.get(entry.task_id) or self.new.get(entry.task_id)
        if existing is None:
            return False
        if (existing.created_at, existing.kind) != (created_at, entry.kind):
            raise Conflict(OTHER_TASK)
        has_ended = STATE_NUMBER[entry.state] in ENDED and existing.state not in ENDED
        if has_ended or existing.updated_at < instant(entry.updated_at, "updated_at"):
            raise LeftOut(OUTDATED)
        return True

    def _row(self, entry: TaskEntry, queue: QueueRow) -> ImportedTask:
        state, reason = self._state(entry)
        not_before = instant_or_none(entry.not_before, "not_before")
        if entry.waits and entry.waits.awaits_message_or_budget:
            # Either may have arrived during the export, so the task runs again to check.
            state = state if state in ENDED else READY
            reason = None
            not_before = None
        due = not_before if state == READY and not_before and not_before > self._tx.now else None
        parked = reason == INPUT
        parent = self._parent(entry)
        effect = EFFECT_RANK[entry.effect_class]
        labels = label_text.encode(entry.labels or {})
        uses = resources.uses_in_queue(self._tx, queue, resources.encode(entry.uses, entry.alone), labels)
        return ImportedTask(
            task_id=entry.task_id,
            queue=queue.queue,
            kind=entry.kind,
            effect=effect,
            state=state,
            lane=self._tx.one("lane_of", queue=queue.queue, kind=entry.kind, effect=effect).value,
            created_at=instant(entry.created_at, "created_at"),
            updated_at=instant(entry.updated_at, "updated_at"),
            not_before=not_before,
            due=instant_or_none(entry.resume_at, "resume_at") if parked else due,
            cancel_at=instant_or_none(entry.cancel_at, "cancel_at"),
            fencing_token=entry.fencing_token if state in ENDED else max(entry.fencing_token, self._epoch),
            attempts=entry.attempts,
            failures=entry.failures,
            parks=entry.parks,
            depth=0 if parent is None else parent.depth + 1,
            wait_reason=reason,
            park_reason=entry.park_reason if parked else None,
            parked_by=entry.parked_by if parked else None,
            last_error=entry.last_error,
            cancel_reason=entry.cancel_reason,
            uses=routes.uses_for(entry.route) if entry.route else uses,
            own_uses=(uses or routes.NO_USES) if entry.route else None,
            labels=labels,
            **dict(zip(tasks.FACT_NAMES, tasks.fact_values(entry), strict=True)),
        )

    def _state(self, entry: TaskEntry) -> tuple[int, int | None]:
        """Return the state and wait reason that a task gets when it is imported. Leases are not imported."""
        state = STATE_NUMBER[entry.state]
        if state in ENDED:
            return state, None
        # A child may have ended during the export, so a suspended parent runs again to check its groups.
        if entry.waits and (
            state != WAITING or (entry.waits.suspended and entry.waits.has_unfinished_children)
        ):
            return READY, None
        if state == WAITING and entry.waits_for != "dependencies":
            return WAITING, INPUT if entry.waits_for == "input" else CHILDREN
        reasons = set()
        for other_id, is_child in _prerequisites(entry).items():
            other = self.get(other_id)
            is_unfinished = other is not None and other.state not in ENDED
            comes_later = state == WAITING and other_id in (entry.later or ())
            if is_unfinished or comes_later:
                reasons.add(CHILDREN if is_child else DEPENDENCIES)
        if not reasons:
            return READY, None
        return WAITING, DEPENDENCIES if DEPENDENCIES in reasons else CHILDREN

    def _parent(self, entry: TaskEntry) -> TaskRow | ImportedTask | None:
        """Return the parent that the imported task should be linked to, or None.

        There is no link if the parent is missing. An unfinished task is linked only to a parent that is still
        waiting, or that can run beside its children.
        """
        parent = self.get(entry.parent_id)
        if parent is None or STATE_NUMBER[entry.state] in ENDED or parent.state == WAITING:
            return parent
        return parent if parent.task_id in self.with_waits and parent.state not in ENDED else None

    def _link(self, entry: TaskEntry, row: ImportedTask, later: dict[str, int]) -> None:
        plan = self._plan
        task_id = entry.task_id
        parent = self._parent(entry)
        if parent is not None:
            plan.relatives(task_id).parent_id = parent.task_id
            plan.relatives(parent.task_id).children += 1
            plan.wait(parent.task_id, is_child=1, number=row.state not in ENDED)
        if self.get(entry.requeued_from) is not None:
            plan.relatives(task_id).predecessor_id = entry.requeued_from
        for other_id, is_child in _prerequisites(entry).items():
            if other_id in later:
                is_counted = int(row.state == WAITING)
                plan.add(
                    "defer_link",
                    task_id=task_id,
                    other_id=other_id,
                    other_created_at=later[other_id],
                    is_child=is_child,
                    is_counted=is_counted,
                )
                plan.wait(task_id, is_child, number=is_counted)
            elif (other := self.get(other_id)) is not None:
                plan.link(task_id, other_id, is_child)
                plan.wait(task_id, is_child, number=other.state not in ENDED)

    def _report_missing_links(self, entry: TaskEntry, *, is_new: bool) -> bool:
        """Report the related tasks, such as a parent, that an imported task cannot be linked to.

        Returns True if a dependency or child is missing, or the new task that a requeue created from this
        one. In those cases the imported task must not be requeued.
        """
        prerequisites = [name for name in _prerequisites(entry) if name not in (entry.later or ())]
        outside = entry.not_exported or []
        lost = [
            name
            for name in (entry.parent_id, entry.requeued_from, *prerequisites, *outside)
            if name is not None
            and (self.get(name) is None or (is_new and name in outside))
            and (is_new or name not in self.removed or name in self._plan.conflicts)
        ]
        for other_id in lost:
            reason = f"task {other_id} is absent, so they are not linked: export their queues together"
            if other_id in self._plan.conflicts:
                reason = f"the id {other_id} belongs to another task here, so they are not linked"
            self._plan.lose_link(entry.task_id, other_id, reason)
        if is_new and entry.parent_id not in (None, *lost) and self._parent(entry) is None:
            reason = "its parent is not waiting for it: pause the queues and export them again"
            self._plan.lose_link(entry.task_id, str(entry.parent_id), reason)
        return not {*prerequisites, *outside}.isdisjoint(lost)

    def _key_holders(self, entries: Sequence[TaskEntry]) -> dict[tuple[int, str], KeyHolder]:
        keys: dict[str, set[str]] = {}
        for entry in entries:
            if entry.unique_key is not None:
                keys.setdefault(entry.queue, set()).add(entry.unique_key)
        queues = self._plan.covered(list(keys))
        return new_tasks.key_holders_of(self._tx, {queue.queue: keys[queue.name] for queue in queues})

    def _take_key(self, entry: TaskEntry, row: ImportedTask) -> None:
        if entry.unique_key is None:
            return
        key = dict(
            task_id=row.task_id, unique_key=entry.unique_key, unique_after=_key_held_after_end_us(entry)
        )
        self._plan.add("import_task_key", **key)
        if self._may_hold_key(entry, row):
            holder = self._holders.get((row.queue, entry.unique_key))
            before = 0 if holder is None else holder.serial
            self._keys[row.queue, entry.unique_key] = dict(key, queue=row.queue, unique_before=before)

    def _may_hold_key(self, entry: TaskEntry, row: TaskRow | ImportedTask) -> bool:
        """Return True if the imported task can reserve its `unique_key`, which blocks duplicate tasks.

        Returns False if the task has no key, has released it, or another task in this store holds it. If both
        tasks would block duplicates right now, the clash is added to the import's report.
        """
        if entry.unique_key is None or entry.unique_key_released:
            return False
        holder = self._holders.get((row.queue, entry.unique_key))
        if holder is None or holder.task_id == row.task_id or not new_tasks.holds_key(holder, self._tx.now):
            return True
        as_holder = KeyHolder(
            entry.unique_key,
            0,  # the row number, which is not needed here
            row.task_id,
            row.state,
            row.attempts,
            row.updated_at,
            _key_held_after_end_us(entry),
        )
        if new_tasks.holds_key(as_holder, self._tx.now):
            self._plan.passed_over[f"unique key of {row.task_id}"] = (
                f"task {holder.task_id} holds it, so both tasks exist: cancel one if it is a duplicate"
            )
        return False


def _prerequisites(entry: TaskEntry) -> dict[str, int]:
    """Return `{task_id: is_child}` for an exported task's dependencies (0) and inherited children (1).

    A requeue replaces a failed task with a new task, which inherits the failed task's children.
    """
    return dict.fromkeys(entry.depends_on, 0) | dict.fromkeys(entry.inherited_children or (), 1)


def _key_held_after_end_us(entry: TaskEntry) -> int | None:
    return None if entry.unique_seconds is None else round(entry.unique_seconds * SECOND_US)


def _progress(entry: TaskEntry) -> dict[str, object] | None:
    """Return the values for a task's progress row, or None if there is no progress and no checkpoint."""
    checkpoint = optional_document(entry.checkpoint, "checkpoint", CHECKPOINT_BYTES_MAX)
    if not entry.progress and checkpoint is None:
        return None
    progress = entry.progress or TaskProgress(entry.fencing_token, None, None, None, entry.updated_at)
    return asdict(progress) | dict(
        told_at=instant_or_none(progress.reported_at, "progress.reported_at"),
        checkpoint=checkpoint,
        saved_at=instant_or_none(progress.saved_at, "progress.saved_at"),
    )
