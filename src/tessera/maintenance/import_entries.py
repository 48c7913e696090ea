"""The `import_entries` operation, which loads exported entries (see `entries.py`) into a store.

Tasks keep their ids, receipts and idempotency keys. Existing data is never overwritten, so an interrupted
import can be resumed by running it again.

Leases are not imported: a leased task becomes ready, and its old fencing token is invalid. Queues that
receive tasks are paused until the import is finished, so that a parent task cannot resume before its last
child is imported.

An entry is one line of an export file. The importers check each entry and add its writes to a `Plan`, which
runs them together at the end.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import Raw

from tessera.access.grants import Caller, require_admin, require_task_access
from tessera.changes import reading
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable
from tessera.core.limits import DETAIL_CHARS_MAX, TASKS_PER_CHANGE_MAX
from tessera.core.names import EFFECT_RANK
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, CHILDREN, DEAD, ENDED, WAITING
from tessera.maintenance.entries import (
    BucketEntry,
    BudgetEntry,
    BudgetRuleEntry,
    CostEntry,
    EditEntry,
    Entry,
    ErasedEntry,
    FeedHeadEntry,
    GroupsEntry,
    InputEntry,
    InstructionsEntry,
    ItemEntry,
    MessageEntry,
    ObjectEntry,
    PauseEntry,
    RecordEntry,
    RemovedEntry,
    ScheduleEntry,
    Setting,
    StepChunkEntry,
    StepEntry,
    StepInputEntry,
    TaskEntry,
    TranscriptLine,
    conflict_name,
    read_entry,
    references,
)
from tessera.maintenance.import_data import Feeds, Objects, Records
from tessera.maintenance.import_plan import HELD, Conflict, LeftOut, Plan
from tessera.maintenance.import_settings import Settings
from tessera.maintenance.import_task_parts import TaskParts
from tessera.maintenance.import_tasks import Tasks
from tessera.maintenance.models import Imported, ImportEntries
from tessera.maintenance.old_changes import conversion
from tessera.maintenance.rows import PendingLink
from tessera.queue.lifecycle import endings
from tessera.queue.lifecycle.endings import Waiter
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import tasks
from tessera.queue.waits import suspensions
from tessera.storage.port import Overdue, Transaction

Lane = tuple[int, str, int]  # queue number, task kind and effect class


def import_entries(tx: Transaction, runtime: Runtime, caller: Caller, request: ImportEntries) -> Imported:
    """Import a batch of entries (lines of an export) in one transaction.

    A malformed entry fails the whole batch. A well-formed entry may be skipped, for example because its id is
    taken, and `passed_over` gives the reason. Entries that the store already has are counted as `known`.
    """
    require_admin(caller)
    entries = [_decode_entry(document, index) for index, document in enumerate(request.entries)]
    plan = Plan(tx, caller, request.conflicts)
    if lanes := tasks.missing_lanes(tx, _lanes(plan, entries)):
        # Tasks refer to lanes by number. The engine creates the lanes, then runs this operation again.
        raise Overdue(partial(_add_lanes, lanes))
    batch = _Batch(plan, entries)
    if any(task.queue in reading.coding_queues(tx) for task in batch.tasks.new.values()):
        plan.add("set_meta", name=conversion.CURSOR, value=0)
    needs_another_call = request.finish and _plan_finish(plan, batch, request.queues)
    runtime.crash_point("import_entries.read")

    batch.parts.receipts.write(tx)
    for queue in sorted(batch.tasks.to_hold, key=lambda row: row.queue):
        tx.write("hold_queue", queue=queue.queue)
        if not queue.paused:
            caller.record(tx, "queue_paused", queue.queue)
    plan.write()
    runtime.crash_point("import_entries.written")
    conflicts = sorted(plan.conflicts.difference(request.conflicts))
    return Imported(batch.imported, batch.known, plan.passed_over, needs_another_call, conflicts)


class _Batch:
    """Validates the entries of one import request in order, and collects the writes they need."""

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self.tasks = Tasks(plan, entries)
        self.parts = TaskParts(plan, self.tasks, entries)
        self._records = Records(plan, entries)
        self._settings = Settings(plan, entries)
        self._feeds = Feeds(plan, entries)
        self._objects = Objects(plan, entries)
        self.imported = self.known = 0
        for entry in entries:
            try:
                is_new = self._take(entry)
            except Unavailable:  # the database failed, which says nothing about the entry
                raise
            except (LeftOut, TesseraError) as reason:
                plan.passed_over.setdefault(_report_name(entry), str(reason))
                if isinstance(reason, Conflict):
                    plan.conflicts |= {entry.task_id} if isinstance(entry, TaskEntry) else references(entry)
            else:
                # These entries are parts of a step or task, and are not counted separately.
                if not isinstance(entry, StepChunkEntry | StepInputEntry | GroupsEntry | BudgetEntry):
                    if is_new:
                        self.imported += 1
                    else:
                        self.known += 1
        self.tasks.close()
        self._records.close()
        self._settings.close()
        self._feeds.close()
        self._objects.close()

    def _take(self, entry: Entry) -> bool:
        if isinstance(entry, TaskEntry):
            return self.tasks.take(entry)
        if isinstance(entry, RemovedEntry):
            return self.parts.take_removed(entry)
        if isinstance(entry, RecordEntry):
            return self._records.take(entry)
        if isinstance(entry, ErasedEntry):
            return self._records.take_erased(entry)
        if isinstance(entry, ItemEntry | FeedHeadEntry):
            return self._feeds.take(entry)
        if isinstance(entry, BucketEntry):
            return self._objects.take_bucket(entry)
        if isinstance(entry, ObjectEntry):
            return self._objects.take(entry)
        return self._settings.take(entry) if isinstance(entry, Setting) else self.parts.take(entry)


def _decode_entry(document: Raw, index: int) -> Entry:
    try:
        return read_entry(bytes(document))
    except InvalidRequest as error:
        raise InvalidRequest(f"entries[{index}]: {error.detail}"[:DETAIL_CHARS_MAX]) from error


def _lanes(plan: Plan, entries: Sequence[Entry]) -> set[Lane]:
    """Return the distinct lanes of the tasks in `entries` that the caller may import.

    A lane is a combination of queue, task kind and effect class (allowed side effects).
    """
    lanes = set()
    for entry in entries:
        if isinstance(entry, TaskEntry | RemovedEntry):
            with suppress(LeftOut, TesseraError):
                require_task_access(plan.caller, entry.queue, entry.kind)
                lanes.add((plan.queue(entry.queue).queue, entry.kind, EFFECT_RANK[entry.effect_class]))
    return lanes


def _add_lanes(lanes: list[Lane], tx: Transaction, runtime: Runtime) -> int:
    tasks.add_lanes(tx, tasks.missing_lanes(tx, set(lanes)))
    return 0


def _report_name(entry: Entry) -> str:
    """Return the name under which a skipped entry is listed in the import's report."""
    match entry:
        case RecordEntry():
            return f"{entry.store}/{entry.key}/{entry.version}"
        case ItemEntry() | FeedHeadEntry() | ObjectEntry():
            return conflict_name(entry)
        case ErasedEntry():
            return "erased versions"
        case BucketEntry():
            return f"bucket {entry.name}"
        case InputEntry():
            return f"{entry.task_id} input {entry.park}"
        case EditEntry():
            return f"{entry.task_id} edit {entry.number}"
        case TranscriptLine():
            return f"{entry.task_id} transcript"
        case StepEntry() | StepChunkEntry():
            return f"{entry.task_id} steps"
        case GroupsEntry():
            return f"{entry.task_id} groups"
        case MessageEntry() | BudgetEntry() | StepInputEntry():
            return f"{entry.task_id} {entry.__struct_config__.tag}"
        case BudgetRuleEntry():
            return f"budget {entry.label} {entry.value or ''}".rstrip()
        case ScheduleEntry():
            return f"schedule {entry.name}"
        case CostEntry() | InstructionsEntry() | PauseEntry():
            parts = (
                getattr(entry, name, None) for name in ("queue", "kind", "resource", "day", "worker", "model")
            )
            return f"{entry.__struct_config__.tag} {'/'.join(filter(None, parts))}"
    names = ("idempotency_key", "question_id", "note_id", "job_id", "task_id", "budget")
    return next(str(getattr(entry, name)) for name in names if hasattr(entry, name))


def _plan_finish(plan: Plan, batch: _Batch, queue_names: list[str] | None) -> bool:
    """Add the next step of finishing an import to `plan`. Return True if another call is needed.

    Each call processes one page of the first of these steps that has work left:

    1. Create the links, such as dependencies, that were postponed until the other task was imported.
    2. Convert the changes that version 0.9 or an earlier one has stored.
    3. Make waiting tasks ready if they have nothing left to wait for.
    4. Unpause the queues in `queue_names`, or all queues if it is None.
    """
    tx = plan.tx
    queues = plan.covered(queue_names)
    page = dict(queues=json_text([queue.queue for queue in queues]), limit=TASKS_PER_CHANGE_MAX)
    links: list[PendingLink] = tx.all("deferred_links", **page)
    unblocked: list[TaskRow] = [] if links else tx.all("waiting_for_nothing", **page)

    may_convert = bool(batch.tasks.new) and bool(reading.coding_queues(tx))
    is_converting = tx.one("conversion_cursor") is not None

    # The first three steps must wait until the entries of this batch are in the store.
    if plan.defers_links or (batch.imported and (links or may_convert or is_converting or unblocked)):
        return True
    if links:
        _create_postponed_links(plan, links)
        return True
    if is_converting:
        plan.then(conversion.Page(tx).write)
        return True

    _release_unblocked(plan, unblocked)
    if len(unblocked) == TASKS_PER_CHANGE_MAX:
        return True

    paused_by_import = [queue for queue in queues if queue.paused >= HELD or queue in batch.tasks.to_hold]
    plan.then(partial(_unpause, plan, paused_by_import))
    return False


def _create_postponed_links(plan: Plan, links: Sequence[PendingLink]) -> None:
    """Link tasks to the dependencies and children that came later in the file, or report why not."""
    task_ids = {link.task_id for link in links} | {link.other_id for link in links}
    rows = tasks.tasks_by_id(plan.tx, sorted(task_ids))
    with_waits = suspensions.of_tasks(plan.tx, {link.serial for link in links})
    for link in links:
        task = rows[link.task_id]
        plan.add("drop_deferred_link", serial=link.serial, other_id=link.other_id)
        must_wait = _create_link(plan, link, task, rows.get(link.other_id), task.serial in with_waits)
        # The task's count of unfinished prerequisites may already include the other task.
        plan.wait(link.task_id, link.is_child, int(must_wait) - link.is_counted)


def _create_link(
    plan: Plan, link: PendingLink, task: TaskRow, other: TaskRow | None, has_waits: bool
) -> bool:
    """Plan one postponed link. Return True if `task` must now wait for `other` to finish.

    `has_waits` is true if the task uses `update_waits`, which lets it run while its children do.
    """
    if other is None or other.created_at != link.other_created_at:
        plan.lose_link(link.task_id, link.other_id, f"task {link.other_id} was not imported")
        if task.state in (DEAD, CANCELLED):
            plan.mark_incomplete(task.task_id, task.queue)
        return False

    is_other_unfinished = other.state not in ENDED
    can_run = task.state not in (WAITING, *ENDED)
    may_run_beside_other = link.is_child and has_waits
    if is_other_unfinished and can_run and not may_run_beside_other:
        reason = "the task is not waiting, although the other task is unfinished"
        plan.lose_link(link.task_id, link.other_id, reason)
        return False

    plan.link(link.task_id, link.other_id, link.is_child)
    return is_other_unfinished


def _release_unblocked(plan: Plan, unblocked: Sequence[TaskRow]) -> None:
    """Make waiting tasks ready, and report those that waited for children that were not imported."""
    for task in unblocked:
        if task.wait_reason == CHILDREN and not task.children:
            plan.passed_over[f"children of {task.task_id}"] = (
                "they were not imported, so it no longer waits for them: export their queues together"
            )
    plan.then(
        partial(
            endings.release_waiters, plan.tx, [Waiter(task, children=0, dependencies=0) for task in unblocked]
        )
    )


def _unpause(plan: Plan, queues: Sequence[QueueRow]) -> None:
    """End the import's pause of the queues. A queue that a user had paused before stays paused."""
    for queue in queues:
        plan.tx.write("open_held_queues", queue=queue.queue)
        was_paused_by_user = queue.paused not in (0, HELD)
        if not was_paused_by_user:
            plan.caller.record(plan.tx, "queue_resumed", queue.queue)
            plan.tx.ready(queue.queue)
