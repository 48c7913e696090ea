"""The `export_entries` operation, which reads a store page by page. `entries.py` defines the entry types.

Each type of data has a generator that yields `(cursor, entries)` pairs. A page can end after any pair, and
the next request resumes from that cursor. The contents of blobs are fetched separately, with `get_blob`.

A serial is a task's row number. A leaf is what retention keeps of one attempt at a task that it has deleted.
Anything that cannot be exported is reported in `left_out`, with the reason.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, Final, cast

import msgspec
from msgspec import UNSET, Raw, to_builtins
from msgspec.structs import asdict

from tessera.access.grants import Caller, require_admin, require_queue_access, require_store_scope, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_BYTES_MAX, PAGE_MAX
from tessera.core.models import raw
from tessera.core.names import TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.data.files import blobs
from tessera.maintenance import export_tasks
from tessera.maintenance.entries import (
    BUILT_IN_BUCKETS,
    BucketEntry,
    BudgetEntry,
    BudgetRuleEntry,
    CostEntry,
    ErasedEntry,
    FeedHeadEntry,
    GroupMember,
    GroupsEntry,
    ItemEntry,
    MessageEntry,
    NamedBudgetEntry,
    ObjectEntry,
    PauseEntry,
    RecordEntry,
    ScheduleEntry,
    StepChunkEntry,
    StepEntry,
    StepInputEntry,
    TranscriptLine,
)
from tessera.maintenance.export_tasks import TaskPage, note_entry
from tessera.maintenance.import_plan import HELD
from tessera.maintenance.models import Exported, ExportEntries
from tessera.maintenance.rows import ExportedItem, ExportedObject, StepOfTask
from tessera.queue import define_queue
from tessera.queue.limits import named_budgets
from tessera.queue.limits.queue_limits import matching_limits
from tessera.queue.rows import QueueRow
from tessera.queue.schedules.models import Missed, Overlap
from tessera.queue.state import removed_tasks, tasks
from tessera.queue.steps import recorded_steps
from tessera.queue.waits import mailboxes
from tessera.retention.rows import CostRow
from tessera.storage.port import Transaction

TASKS_PER_EXPORT_READ: Final = 20  # tasks that an export reads at a time, with all their related rows
_encode = msgspec.json.Encoder().encode
_ANY_STATE: Final = json_text(list(range(len(STATES))))
_CURSORS_MAX: Final = 10_000  # rows scanned per page, in case most of them belong to other queues
_TRANSCRIPT_ENTRIES_PER_READ: Final = 50
_NUMBERED_ROWS_PER_READ: Final = 50  # messages, budgets or step inputs
_STORE_WIDE: Final = ("records", "feeds", "buckets", "objects", "blobs", "erased")  # not part of a queue
Pages = Iterator[tuple[str, Sequence[object]]]  # each cursor, with the entries that end at it
_ROWS_PER_READ: Final = 250  # feed items, buckets or objects
_INLINE_PAYLOAD_BYTES_MAX: Final = 16 << 10  # a larger payload is read on its own
_STEPS_PER_READ: Final = 100
_COPIED_STEP_FIELDS: Final = frozenset(StepEntry.__struct_fields__) - {"blobs", "recorded_at"}


def export_entries(tx: Transaction, runtime: Runtime, caller: Caller, request: ExportEntries) -> Exported:
    """Return one page of an export.

    Tasks come oldest first, each followed by its results, inputs, questions, notes and LLM call records. A
    page ends after about 4 MiB. Tasks that belong to a workspace (a separate tenant) are never exported.
    """
    require_admin(caller)
    reader = _Reader(tx, caller, request)
    entries: list[Raw] = []
    size = 0
    after = None
    for cursors_seen, (cursor, group) in enumerate(reader.pages(), 1):
        documents = [_encode(entry) for entry in group]
        entries += map(Raw, documents)
        size += sum(map(len, documents))
        if size >= PAGE_BYTES_MAX or len(entries) >= request.limit or cursors_seen >= _CURSORS_MAX:
            after = cursor
            break
    return Exported(entries, after, reader.left_out, reader.not_exported)


class _Reader:
    """Reads the part of the store that an export request asks for, such as its tasks or notes.

    `request.what` names the part. For example, "tasks" is read by the `tasks()` method.
    """

    def __init__(self, tx: Transaction, caller: Caller, request: ExportEntries) -> None:
        self._tx = tx
        self._caller = caller
        self._request = request
        self._selected = [] if request.what in _STORE_WIDE else _queues(tx, caller, request.queues)
        self._queue_names = {
            queue.queue: queue.name for queue in self._selected if queue.workspace_id is None
        }
        self._queue_numbers = json_text(list(self._queue_names))
        self._has_all_queues = request.queues is None and caller.queues is None
        self.left_out: dict[str, str] = {}
        self.not_exported: dict[str, int] = {}

    def pages(self) -> Pages:
        """Yield `(paging cursor, entries)` pairs for the type of data requested, such as tasks or feeds.

        If the caller's API key may not read that data, the reason is added to `self.left_out` instead.
        """
        what = self._request.what
        read_shared_data = {
            "feeds": _feeds,
            "buckets": _buckets,
            "objects": _objects,
            "blobs": _blobs,
            "erased": _erased,
        }.get(what)
        if read_shared_data is None:
            yield from getattr(self, what)()
        elif "store" in self._caller.scopes:
            yield from read_shared_data(self._tx, self._request.after or "")
        elif any(group for _, group in read_shared_data(self._tx, "")):
            self.left_out[what] = "use a key with the store scope, or export the queues by name"

    def queues(self) -> Pages:
        """Yield the queues with their settings, instructions and limits."""
        tx = self._tx
        after = self._request.after or ""
        if not after:
            self._count_omissions()
        for queue in self._selected:
            if queue.name <= after or queue.workspace_id is not None:
                continue
            instructions = [
                {**asdict(row), "kind": row.kind or None, "created_at": rfc3339(row.created_at)}
                for row in tx.all("instructions_of", queue=queue.queue, kind=None)
                if row.text
            ]
            limits = [
                dict(
                    kind=row.kind or None,
                    resource=row.resource or None,
                    at_once=row.at_once,
                    per_minute=row.per_minute,
                )
                for row in tx.all("limits_page", queue=queue.queue)
            ]
            settings = to_builtins(define_queue.to_models(tx, [queue])[0])
            yield queue.name, [{"type": "queue", **settings, "instructions": instructions, "limits": limits}]

    def _count_omissions(self) -> None:
        counts = self._tx.all("not_exported", now=self._tx.now)
        hidden = () if "store" in self._caller.scopes else _STORE_WIDE
        self.not_exported = {row.name: row.number for row in counts if row.name not in hidden}
        if self._has_all_queues:
            self.not_exported.pop("label_budgets", None)
        if self._request.queues is None and (number := self.not_exported.pop("workspaces", 0)):
            self.left_out["workspaces"] = (
                f"an export cannot carry them ({number:,}): export the other queues by name, or use "
                "`tessera backup`"
            )
        for queue in self._selected:
            if queue.paused >= HELD:
                self.left_out[f"queue {queue.name}"] = (
                    "an import into it has not finished: run that again first"
                )
        in_workspaces = {queue.name for queue in self._selected if queue.workspace_id is not None}
        for row in self._tx.all("counts") if in_workspaces else ():
            if row.name in in_workspaces and (number := sum(getattr(row, state) for state in STATES)):
                self.left_out[f"queue {row.name}"] = (
                    f"its tasks ({number:,}) belong to a workspace: export the other queues by name, or use "
                    "`tessera backup`"
                )

    def tasks(self) -> Pages:
        """Yield a `(paging cursor, entries)` pair for each task, with all of the task's data.

        The cursor is the task's row number, which stays valid even if the task is deleted.
        """
        tx = self._tx
        last = _cursor_number(self._request.after)
        while rows := tx.all(
            "tasks_page_of",
            after=last,
            limit=TASKS_PER_EXPORT_READ,
            queues=self._queue_numbers,
            kind=None,
            states=_ANY_STATE,
        ):
            page = TaskPage(tx, rows, self._queue_names, self.left_out)
            for row in rows:
                yield str(row.serial), page.entries(row)
            last = rows[-1].serial

    def removed(self) -> Pages:
        """Yield what remains of tasks that the retention policy deleted: their ids and result hashes."""
        first = _cursor_number(self._request.after)
        while leaves := self._tx.all("exported_leaves", first=first, limit=PAGE_MAX):
            entries = export_tasks.removed_entries(self._tx, leaves, self._queue_names)
            for row in leaves:
                first = row.leaf + 1
                yield str(first), [entries[row.leaf]] if row.leaf in entries else []

    def costs(self) -> Pages:
        """Yield the daily LLM cost totals of the tasks that retention has deleted."""
        first = _cursor_number(self._request.after)
        while (last := self._tx.one("next_cost_day", first=first, limit=PAGE_MAX).value) is not None:
            rows = self._tx.all("exported_costs", first=first, last=last, queues=self._queue_numbers)
            for day, group in groupby(rows, lambda row: row.day):
                date = removed_tasks.day_text(day)
                yield str(day + 1), [self._cost_entry(row, date) for row in group]
            first = last + 1

    def _cost_entry(self, row: CostRow, date: str) -> CostEntry:
        labels = label_text.decode(row.labels) or UNSET
        queue = self._queue_names[row.queue]
        return CostEntry(queue, date, row.worker, row.model, row.jobs, row.unpriced, row.cost_usd, labels)

    def notes(self) -> Pages:
        """Yield the queue-level notes."""
        after = _cursor_number(self._request.after)
        limit = self._request.limit
        while rows := self._tx.all(
            "exported_queue_notes", queues=self._queue_numbers, after=after, limit=limit
        ):
            for row in rows:
                yield str(row.note), [note_entry(row, self._queue_names[row.queue], None)]
            after = rows[-1].note

    def transcripts(self) -> Pages:
        """Yield the entries of all transcripts, task by task."""
        serial, _, position = (self._request.after or "").partition("/")
        after = dict(serial=_cursor_number(serial), position=_cursor_number(position))
        limit = min(self._request.limit, _TRANSCRIPT_ENTRIES_PER_READ)
        while rows := self._tx.all("exported_transcripts", queues=self._queue_numbers, limit=limit, **after):
            for row in rows:
                fields = asdict(row) | {"at": rfc3339(row.at)}
                after = dict(serial=fields.pop("serial"), position=fields.pop("position"))
                yield f"{row.serial}/{row.position}", [TranscriptLine(cursor=row.position, **fields)]

    def steps(self) -> Pages:
        """Yield the durable steps of all tasks, with their blobs."""
        after = self._request.after or ""
        limit = self._request.limit
        return _steps(self._tx, self._queue_numbers, after, limit, self.left_out)

    def groups(self) -> Pages:
        """Yield the grouped children of the tasks that use `update_waits`."""
        serial, _, origin = (self._request.after or "").partition("/")
        after = dict(serial=_cursor_number(serial), origin=_cursor_number(origin))
        while rows := self._tx.all("exported_members", queues=self._queue_numbers, limit=PAGE_MAX, **after):
            for task_id, group in groupby(rows, lambda row: row.task_id):
                task_rows = list(group)
                members = [
                    GroupMember(row.name, row.original_id, row.child_id)
                    for row in task_rows
                    if row.original_id
                ]
                after = dict(serial=task_rows[-1].serial, origin=task_rows[-1].origin)
                yield f"{task_rows[-1].serial}/{task_rows[-1].origin}", [GroupsEntry(task_id, members)]

    def messages(self) -> Pages:
        """Yield the messages that were sent to tasks."""
        for cursor, row in self._numbered_rows("exported_messages"):
            sent_at = rfc3339(row.sent_at)
            is_received = bool(row.is_received)
            exact = UNSET if row.value == mailboxes.canonical_value(row.value) else row.value
            entry = MessageEntry(
                row.task_id, row.number, row.mailbox, row.key, sent_at, is_received, raw(row.value), exact
            )
            yield cursor, [entry]

    def budgets(self) -> Pages:
        """Yield the budget that each task counts against."""
        for cursor, row in self._numbered_rows("exported_budgets"):
            yield cursor, [BudgetEntry(**_budget_fields(BudgetEntry, asdict(row)))]

    def step_inputs(self) -> Pages:
        """Yield the recorded inputs of durable steps."""
        for cursor, row in self._numbered_rows("exported_step_inputs"):
            yield cursor, [StepInputEntry(row.task_id, row.key, row.input)]

    def _numbered_rows(self, statement: str) -> Iterator[tuple[str, Any]]:
        """Yield `(paging cursor, row)` for a statement whose rows are numbered within each task."""
        task_part, _, number_part = (self._request.after or "").partition("/")
        after = dict(serial=_cursor_number(task_part), number=_cursor_number(number_part))
        while rows := self._tx.all(
            statement, queues=self._queue_numbers, limit=_NUMBERED_ROWS_PER_READ, **after
        ):
            for row in rows:
                yield f"{row.serial}/{row.number}", row
            after = dict(serial=rows[-1].serial, number=rows[-1].number)

    def named_budgets(self) -> Pages:
        """Yield the budgets of queues and of agents' tasks and, with all queues, those of labels."""
        after = self._request.after or ""
        while rows := self._tx.all("named_budgets_page", after=after, limit=PAGE_MAX):
            for row in rows:
                if row.queue in self._queue_names or (self._has_all_queues and row.queue is None):
                    fields = _budget_fields(NamedBudgetEntry, asdict(row))
                    yield (
                        row.budget,
                        [NamedBudgetEntry(**fields | {"queue": self._queue_names.get(row.queue)})],
                    )
            after = rows[-1].budget

    def budget_rules(self) -> Pages:
        """Yield the amounts that are declared for labels, if all queues are exported."""
        if not self._has_all_queues:
            return
        for row in self._tx.all("budget_rules_page", after=self._request.after or "", limit=PAGE_MAX):
            yield row.name, [BudgetRuleEntry(**asdict(named_budgets.rule_model(row)))]

    def records(self) -> Pages:
        """Yield every version of every record (a JSON document stored by key).

        The records that Tessera writes about failed tasks are skipped, because they are exported with those
        tasks.
        """
        require_store_scope(self._caller)
        store, _, rest = (self._request.after or "").partition("/")
        key, _, number = rest.rpartition("/")
        version = _cursor_number(number)
        while rows := self._tx.all(
            "exported_records", store=store, key=key, version=version, tombstones=TOMBSTONES, limit=8
        ):
            for row in rows:
                oldest = bool(row.is_oldest and row.version > 1) or UNSET
                at = rfc3339(row.created_at)
                entry = RecordEntry(row.store, row.key, row.version, raw(row.value), at, oldest)
                yield f"{row.store}/{row.key}/{row.version}", [entry]
            store = rows[-1].store
            key = rows[-1].key
            version = rows[-1].version

    def pauses(self) -> Pages:
        """Yield an entry for each temporary pause of a queue's tasks that is still in effect, by queue."""
        numbers = [number for number in self._queue_names if number > _cursor_number(self._request.after)]
        rows = self._tx.all("exported_pauses", queues=json_text(numbers), now=self._tx.now)
        for queue, group in groupby(rows, lambda row: row.queue):
            name = self._queue_names[queue]
            yield (
                str(queue),
                [
                    PauseEntry(
                        name, row.kind or None, row.resource or None, rfc3339(row.paused_until), row.reason
                    )
                    for row in group
                ],
            )

    def shared_limits(self) -> Pages:
        """Yield the resource limits that are shared across queues, sorted by resource name.

        If only some queues are exported, yield only the limits that apply to those queues.
        """
        if self._has_all_queues:
            rows = set(self._tx.all("shared_limits_page"))
        else:
            rows = {row for queue in self._queue_names for row in matching_limits(self._tx, queue)}
        for row in sorted(rows, key=lambda row: row.resource):
            if row.resource > (self._request.after or ""):
                yield row.resource, [{"type": "shared_limit", **asdict(row)}]

    def schedules(self) -> Pages:
        """Yield the schedules in order of name."""
        after = self._request.after or ""
        limit = TASKS_PER_EXPORT_READ
        while rows := self._tx.all("schedules_page", after=after, queues=self._queue_numbers, limit=limit):
            for row in rows:
                entry = ScheduleEntry(
                    row.name,
                    raw(row.task),
                    row.cron,
                    row.timezone,
                    row.every_seconds,
                    cast(Missed, row.missed),
                    cast(Overlap, row.overlap),
                    bool(row.paused),
                    rfc3339(row.settled_at),
                    rfc3339_or_none(row.next_at),
                    row.last_task_id,
                )
                yield row.name, [entry]
            after = rows[-1].name


def _queues(tx: Transaction, caller: Caller, names: str | None) -> list[QueueRow]:
    """Return the queues to export, in order of name."""
    if names is None:
        visible = tasks.visible_queues(tx, caller, with_removed=True)
        return [queue for queue in visible if sees_queue(caller, queue.name)]
    queues = [tasks.get_queue(tx, caller, name) for name in sorted(set(names.split(",")))]
    for queue in queues:
        require_queue_access(caller, queue.name)
    return queues


def _budget_fields(entry: type[BudgetEntry | NamedBudgetEntry], row: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a budget's entry, from those of its row."""
    fields = {name: row[name] for name in entry.__struct_fields__}
    return fields | {"unpriced_tokens": row["unpriced_tokens"] or UNSET}


def _feeds(tx: Transaction, after: str) -> Pages:
    """Yield the items of each feed (an append-only stream) in order.

    A feed's last item may be followed by a `FeedHeadEntry`, which says where the numbering continues. That is
    needed if restoring a backup made the numbers skip ahead.
    """
    feed, _, last = after.partition("/")
    number = _cursor_number(feed)
    cursor = _cursor_number(last)
    page = dict(bytes=_INLINE_PAYLOAD_BYTES_MAX, limit=_ROWS_PER_READ)
    row: ExportedItem
    while rows := tx.all("exported_items", feed=number, cursor=cursor, **page):
        for row in rows:
            previous = cursor if row.feed == number else 0
            number = row.feed
            cursor = row.cursor
            payload = row.payload or tx.one("feed_items", feed=number, after=cursor - 1, limit=1).payload
            follows = UNSET if previous == cursor - 1 else previous
            item = ItemEntry(row.name, cursor, raw(payload), rfc3339(row.published_at), follows)
            has_jumped = row.is_last and row.head > cursor
            yield (
                f"{number}/{cursor}",
                [item, FeedHeadEntry(row.name, row.head, cursor)] if has_jumped else [item],
            )


def _buckets(tx: Transaction, after: str) -> Pages:
    """Yield the buckets (named containers for files) to export.

    Every store has the built-in buckets, so those are skipped unless their description was edited.
    """
    while rows := tx.all("buckets_page", after=after, limit=_ROWS_PER_READ):
        for row in rows:
            if row.name not in BUILT_IN_BUCKETS:
                yield row.name, [BucketEntry(row.name, row.description, rfc3339(row.created_at))]
            elif row.description != BUILT_IN_BUCKETS[row.name]:
                yield row.name, [BucketEntry(row.name, row.description, None)]
        after = rows[-1].name


def _blobs(tx: Transaction, after: str) -> Pages:
    """Yield the hashes of the blobs that were stored directly, rather than as files in a bucket.

    Files in buckets are exported separately, with their content.
    """
    while rows := tx.all("blobs_to_check", after=after, limit=PAGE_MAX):
        for row in rows:
            yield row.sha256, [{"type": "blob", "sha256": row.sha256}] if row.stands_alone else []
        after = rows[-1].sha256


def _objects(tx: Transaction, after: str) -> Pages:
    """Yield every version of every object."""
    bucket_part, _, rest = after.partition("/")
    key, _, version_part = rest.rpartition("/")
    bucket = _cursor_number(bucket_part)
    version = _cursor_number(version_part)
    row: ExportedObject
    while rows := tx.all("exported_objects", bucket=bucket, key=key, version=version, limit=_ROWS_PER_READ):
        for row in rows:
            oldest = (row.version > 1 and (row.bucket, row.key) != (bucket, key)) or UNSET
            bucket = row.bucket
            key = row.key
            version = row.version
            at = rfc3339(row.created_at)
            entry = ObjectEntry(row.name, key, version, row.sha256, row.content_type, at, oldest)
            yield f"{bucket}/{key}/{version}", [entry]


def _erased(tx: Transaction, after: str) -> Pages:
    """Yield the last version numbers of erased records and objects."""
    while rows := tx.all("erased_versions_page", after=after, limit=PAGE_MAX):
        for row in rows:
            yield row.name_hash, [ErasedEntry(row.name_hash, row.version)]
        after = rows[-1].name_hash


def _cursor_number(cursor: str | None) -> int:
    """Parse a cursor as an integer.

    Return 0 for an empty cursor, and raise `NotFound` for an invalid cursor.
    """
    if not cursor:
        return 0
    if not (cursor.isascii() and cursor.isdigit() and len(cursor) < 19):
        raise NotFound("after: invalid cursor: pass the `next` value of the previous page")
    return int(cursor)


def _steps(tx: Transaction, queues: str, after: str, limit: int, left_out: dict[str, str]) -> Pages:
    """Yield `(paging cursor, entries)` pairs for the durable steps (recorded calls) of tasks.

    If a step uses blobs, their content comes first, in chunks.

    Args:
        queues: The queues to export, as a JSON array of row numbers.
        after: The cursor to resume from: `TASK_ROW/STEP_NUMBER/CHUNKS_EXPORTED`.
    """
    task_part, _, rest = after.partition("/")
    step_part, _, chunk_part = rest.partition("/")
    serial, number, chunks_done = map(_cursor_number, (task_part, step_part, chunk_part))
    page = dict(queues=queues, limit=min(limit, _STEPS_PER_READ))
    row: StepOfTask
    while rows := tx.all("exported_steps", serial=serial, number=number, **page):
        for row in rows:
            skipped = chunks_done if (row.serial, row.number) == (serial, number) else 0
            serial = row.serial
            number = row.number + 1
            chunks_done = 0
            if not recorded_steps.is_intact(row):
                left_out[f"{row.task_id} step {row.number}"] = "it is damaged on disk: restore a backup"
                continue
            hashes = msgspec.json.decode(row.blobs)
            for count, chunk in _blob_chunks(tx, row, hashes, skipped):
                yield f"{serial}/{row.number}/{count}", [chunk]
            entry = StepEntry(
                **{name: value for name, value in asdict(row).items() if name in _COPIED_STEP_FIELDS},
                output_json=row.output.decode(),
                detail_json=row.detail.decode(),
                blobs=hashes,
                recorded_at=rfc3339(row.recorded_at),
                inherited=bool(row.is_inherited),
            )
            yield f"{serial}/{number}/0", [entry]


def _blob_chunks(
    tx: Transaction, step: StepOfTask, hashes: list[str], skipped: int
) -> Iterator[tuple[int, StepChunkEntry]]:
    """Yield `(position, chunk)` for each chunk of the blobs that `step` uses.

    The first position is 1. To resume an export, pass the number of chunks already exported as `skipped`.
    Those chunks are left out, and the others keep their positions.
    """
    count = 0
    for sha256 in dict.fromkeys(hashes):
        blob = tx.one("step_blob_named", serial=step.serial, sha256=sha256)
        for number in range(max(1, blobs.chunks_in(blob.size)) if blob else 0):
            count += 1
            if count > skipped:
                chunk = tx.one("chunk", upload=blob.upload, chunk=number) if blob.size else None
                data = b"" if chunk is None else chunk.bytes
                yield count, StepChunkEntry(step.task_id, sha256, blob.size, number, data)
