"""The `import_entries` operation, which loads exported entries (see `entries.py`) into a store.

Tasks keep their ids, receipts and idempotency keys. Existing data is never overwritten, so an interrupted
import can be resumed by running it again.

Leases are not imported: a leased task becomes ready, and its old fencing token is invalid. Queues that
receive tasks are paused until the import is finished, so that a parent task cannot resume before its last
child is imported.

There are three steps:

1. Create the links, such as dependencies, that were postponed because the other task was not imported yet.
2. Make waiting tasks ready if they have nothing left to wait for.
3. Unpause the queues.

Each call finds the first step with work left and processes one page of that work.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Raw

from tessera.access.grants import Caller, require_admin, require_task_access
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
from tessera.maintenance.rows import PendingLink
from tessera.queue.finishing import endings
from tessera.queue.finishing.endings import Waiter
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import tasks
from tessera.queue.waits import suspensions
from tessera.storage.port import Overdue, Transaction

Lane = tuple[int, str, int]


def import_entries(tx: Transaction, runtime: Runtime, caller: Caller, request: ImportEntries) -> Imported:
    """Import a batch of entries (lines of an export) in one transaction.

    A malformed entry fails the whole batch. A well-formed entry may be skipped, for example because its id is
    taken, and `passed_over` gives the reason. Entries that the store already has are counted as `known`.
    """
    require_admin(caller)
    entries = [_read(document, index) for index, document in enumerate(request.entries)]
    plan = Plan(tx, caller, request.conflicts)
    if lanes := tasks.missing_lanes(tx, _lanes(plan, entries)):
        raise Overdue(partial(_add_lanes, lanes))  # rows refer to lanes by number, so these come first
    batch = _Batch(plan, entries)
    left = request.finish and _plan_finish(
        plan, request.queues, batch.tasks.to_hold, is_busy=batch.imported > 0
    )
    runtime.reach("import_entries.read")

    batch.parts.receipts.write(tx)
    for queue in sorted(batch.tasks.to_hold, key=lambda row: row.queue):
        tx.write("hold_queue", queue=queue.queue)
        if not queue.paused:
            caller.record(tx, "queue_paused", queue.queue)
    plan.write()
    runtime.reach("import_entries.written")
    conflicts = sorted(plan.conflicts.difference(request.conflicts))
    return Imported(batch.imported, batch.known, plan.passed_over, left, conflicts)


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
                plan.passed_over.setdefault(_name(entry), str(reason))
                if isinstance(reason, Conflict):
                    plan.conflicts |= {entry.task_id} if isinstance(entry, TaskEntry) else references(entry)
            else:
                # These count with their step or task.
                if not isinstance(entry, StepChunkEntry | StepInputEntry | GroupsEntry | BudgetEntry):
                    self.imported += is_new
                    self.known += not is_new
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


def _read(document: Raw, index: int) -> Entry:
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


def _name(entry: Entry) -> str:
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


def _plan_finish(
    plan: Plan, names: list[str] | None, to_hold: Collection[QueueRow], *, is_busy: bool
) -> bool:
    """Add the next step of finishing an import to `plan`. Return True if another call is needed.

    The steps are to link the imported tasks to each other, make unblocked tasks ready, and unpause the queues
    that the import paused.

    Args:
        plan: The pending writes of the current batch.
        names: The queues to finish, or None for all.
        to_hold: Queues that this batch is about to pause.
        is_busy: True if this batch also imports entries. The first two steps then need a later call.
    """
    tx = plan.tx
    queues = plan.covered(names)
    page = dict(queues=json_text([queue.queue for queue in queues]), limit=TASKS_PER_CHANGE_MAX)
    links: list[PendingLink] = tx.all("deferred_links", **page)
    waiting: list[TaskRow] = [] if links else tx.all("waiting_for_nothing", **page)
    if plan.defers_links or (is_busy and (links or waiting)):
        return True
    if links:
        _create_postponed_links(plan, links)
        return True
    for task in waiting:
        if task.wait_reason == CHILDREN and not task.children:
            plan.passed_over[f"children of {task.task_id}"] = (
                "they were not imported, so it no longer waits for them: export their queues together"
            )
    plan.then(partial(endings.release_waiters, tx, [Waiter(task, 0, 0) for task in waiting]))
    if len(waiting) == TASKS_PER_CHANGE_MAX:
        return True
    plan.then(
        partial(_unpause, plan, [queue for queue in queues if queue.paused >= HELD or queue in to_hold])
    )
    return False


def _create_postponed_links(plan: Plan, links: Sequence[PendingLink]) -> None:
    rows = tasks.tasks_by_id(
        plan.tx, sorted({task_id for link in links for task_id in (link.task_id, link.other_id)})
    )
    with_waits = suspensions.of_tasks(plan.tx, {link.serial for link in links})
    for link in links:
        task = rows[link.task_id]
        other = rows.get(link.other_id)
        plan.add("drop_deferred_link", serial=link.serial, other_id=link.other_id)
        is_open = False
        if other is None or other.created_at != link.other_created_at:
            plan.lose_link(link.task_id, link.other_id, f"task {link.other_id} was not imported")
            if task.state in (DEAD, CANCELLED):
                plan.mark_incomplete(task.task_id, task.queue)
        elif (
            other.state not in ENDED
            and task.state not in (WAITING, *ENDED)
            and not (link.is_child and task.serial in with_waits)
        ):
            plan.lose_link(
                link.task_id, link.other_id, "the task is not waiting, although the other task is unfinished"
            )
        else:
            plan.link(link.task_id, link.other_id, link.is_child)
            is_open = other.state not in ENDED
        plan.wait(link.task_id, link.is_child, is_open - link.is_counted)


def _unpause(plan: Plan, queues: Sequence[QueueRow]) -> None:
    for queue in queues:
        plan.tx.write("open_held_queues", queue=queue.queue)
        if queue.paused in (0, HELD):  # it was not paused before the import
            plan.caller.record(plan.tx, "queue_resumed", queue.queue)
            plan.tx.ready(queue.queue)
