"""import_entries: put into a store what another one has exported, in the form of `entries.py`.

A task keeps its id, its receipts and its idempotency keys. What the store has already stays as it is. So an
interrupted import resumes when it is run again.

A lease does not travel: a task that was leased is ready, and the token of that lease opens nothing here.
A queue that gets tasks gives no leases until `finish`, or a parent could come back before its last child is
there.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import Raw

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable
from tessera.core.limits import DETAIL_CHARS_MAX
from tessera.core.names import EFFECT_RANK
from tessera.queue import tasks
from tessera.storage.port import Overdue, Transaction
from tessera.upkeep import entries as kinds
from tessera.upkeep.entries import Entry, RecordEntry, RemovedEntry, Setting, TaskEntry, read_entry
from tessera.upkeep.import_feeds import Feeds
from tessera.upkeep.import_finish import plan_finish
from tessera.upkeep.import_objects import Objects
from tessera.upkeep.import_plan import Conflict, LeftOut, Plan
from tessera.upkeep.import_records import Records
from tessera.upkeep.import_settings import Settings
from tessera.upkeep.import_task_parts import TaskParts
from tessera.upkeep.import_tasks import Tasks
from tessera.upkeep.models import Imported, ImportEntries

Lane = tuple[int, str, int]


def import_entries(tx: Transaction, runtime: Runtime, caller: Caller, ask: ImportEntries) -> Imported:
    """Make the tasks, results, records and so on of some entries, all in one transaction. What is there
    already is counted as `known`. What cannot be made is passed over, and `passed_over` says why by its id.
    An entry that is none refuses the batch.
    """
    grants.is_admin(caller)
    entries = [_read(document, place) for place, document in enumerate(ask.entries)]
    plan = Plan(tx, caller, ask.conflicts)
    if lanes := tasks.missing_lanes(tx, _lanes(plan, entries)):
        raise Overdue(partial(_add_lanes, lanes))  # rows refer to lanes by number, so these come first
    batch = _Batch(plan, entries)
    left = ask.finish and plan_finish(plan, ask.queues, batch.tasks.to_hold, is_busy=batch.imported > 0)
    runtime.reach("import_entries.read")

    batch.parts.receipts.write(tx)
    for queue in sorted(batch.tasks.to_hold, key=lambda row: row.queue):
        tx.write("hold_queue", queue=queue.queue)
        if not queue.paused:
            tx.event("queue_paused", queue.queue, key_id=caller.key_id)
    plan.write()
    runtime.reach("import_entries.written")
    conflicts = sorted(plan.conflicts.difference(ask.conflicts))
    return Imported(batch.imported, batch.known, plan.passed_over, left, conflicts)


class _Batch:
    """Plans the entries of a request, in order."""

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
                    plan.conflicts |= (
                        {entry.task_id} if isinstance(entry, TaskEntry) else kinds.references(entry)
                    )
            else:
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
        if isinstance(entry, kinds.ItemEntry | kinds.FeedHeadEntry):
            return self._feeds.take(entry)
        if isinstance(entry, kinds.BucketEntry):
            return self._objects.take_bucket(entry)
        if isinstance(entry, kinds.ObjectEntry):
            return self._objects.take(entry)
        return self._settings.take(entry) if isinstance(entry, Setting) else self.parts.take(entry)


def _read(document: Raw, place: int) -> Entry:
    try:
        return read_entry(bytes(document))
    except InvalidRequest as refusal:
        raise InvalidRequest(f"entries[{place}]: {refusal.detail}"[:DETAIL_CHARS_MAX]) from refusal


def _lanes(plan: Plan, entries: Sequence[Entry]) -> set[Lane]:
    """Return the lanes of those tasks that the caller may import."""
    lanes = set()
    for entry in entries:
        if isinstance(entry, TaskEntry | RemovedEntry):
            with suppress(LeftOut, TesseraError):
                grants.covers_task(plan.caller, entry.queue, entry.kind)
                lanes.add((plan.queue(entry.queue).queue, entry.kind, EFFECT_RANK[entry.effect_class]))
    return lanes


def _add_lanes(lanes: list[Lane], tx: Transaction, runtime: Runtime) -> int:
    tasks.add_lanes(tx, tasks.missing_lanes(tx, set(lanes)))
    return 0


def _name(entry: Entry) -> str:
    """Return the name under which `passed_over` lists an entry."""
    match entry:
        case RecordEntry():
            return f"{entry.store}/{entry.key}/{entry.version}"
        case kinds.ItemEntry() | kinds.FeedHeadEntry() | kinds.ObjectEntry():
            return kinds.conflict_name(entry)
        case kinds.BucketEntry():
            return f"bucket {entry.name}"
        case kinds.InputEntry():
            return f"{entry.task_id} input {entry.park}"
        case kinds.EditEntry():
            return f"{entry.task_id} edit {entry.number}"
        case kinds.ScheduleEntry():
            return f"schedule {entry.name}"
        case kinds.CostEntry() | kinds.InstructionsEntry() | kinds.PauseEntry():
            parts = (
                getattr(entry, name, None) for name in ("queue", "kind", "resource", "day", "worker", "model")
            )
            return f"{entry.__struct_config__.tag} {'/'.join(filter(None, parts))}"
    names = ("idempotency_key", "question_id", "note_id", "job_id", "task_id")
    return next(str(getattr(entry, name)) for name in names if hasattr(entry, name))
