"""import_entries: put into a store what another one has exported, in the form of `entries.py`.

A task keeps its id, its receipts and its idempotency keys. What the store has already stays as it is. So an
import that was cut short is begun again from the start.

A lease does not travel: a task that was leased is ready, and the token of that lease opens nothing here.
A queue that gets tasks gives no leases until `finish`, or a parent could come back before its last child is
there. `finish` makes those parents ready that wait for no child.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec
from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import canonical, json_text, receipt_hash
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import (
    CHECKPOINT_BYTES_MAX,
    DETAIL_CHARS_MAX,
    INPUT_BYTES_MAX,
    INPUT_SCHEMA_BYTES_MAX,
    OUTPUT_BYTES_MAX,
    RECORD_BYTES_MAX,
    SECOND_US,
    TASKS_PER_CHANGE_MAX,
    USAGE_BYTES_MAX,
)
from tessera.core.models import NULL, Model, decode
from tessera.core.names import EFFECT_RANK, TOMBSTONES
from tessera.core.states import (
    CHILDREN,
    DEAD,
    DEPENDENCIES,
    ENDED,
    INPUT,
    LEASED,
    NEW,
    READY,
    STATE_NUMBER,
    WAITING,
)
from tessera.core.timestamps import instant_us
from tessera.handover import titles
from tessera.limits import resources, task_groups
from tessera.queue import briefs, failures, removed_tasks, tasks, transitions
from tessera.queue.rows import QueueRow, TaskRow
from tessera.recall import index
from tessera.records.rows import RecordRow
from tessera.storage.port import Transaction
from tessera.upkeep.entries import (
    InputEntry,
    JobEntry,
    NoteEntry,
    QuestionEntry,
    RecordEntry,
    ResultEntry,
    TaskEntry,
)
from tessera.upkeep.models import Imported, ImportEntries

KINDS: Final[dict[str, type[Model]]] = {
    str(one.__struct_config__.tag): one
    for one in (TaskEntry, ResultEntry, InputEntry, QuestionEntry, NoteEntry, JobEntry, RecordEntry)
}
Write = Callable[[Transaction], None]


class Typed(Struct):
    """What every entry has."""

    type: str = ""


class Comer(Struct, frozen=True):
    """A task that is about to be made."""

    queue: int
    kind: str
    effect: int
    priority: int
    created_at: int
    uses: str | None
    state: int
    due: int | None


class Passed(Exception):
    """An entry is left out, and why."""


def import_entries(tx: Transaction, runtime: Runtime, caller: Caller, ask: ImportEntries) -> Imported:
    """Make the tasks, results, records and so on of some entries, all in one transaction. What is there
    already is counted as `known`. What cannot be made is passed over, and `passed_over` says why by its id.
    An entry that is none refuses the batch.
    """
    grants.is_admin(caller)
    batch = _Batch(tx, caller, [_read(one, place) for place, one in enumerate(ask.entries)])
    writes = batch.plan()
    unlimited = task_groups.unlimited(tx, batch.tasks)
    waiting = tx.all("parents_of_none", limit=TASKS_PER_CHANGE_MAX) if ask.finish else []
    ends = ask.finish and len(waiting) < TASKS_PER_CHANGE_MAX
    held = [row.value for row in tx.all("held_queues")] if ends else []
    runtime.reach("import_entries.read")

    tasks.add_lanes(tx, batch.lanes())
    for queue in batch.to_hold:
        tx.write("hold_queue", queue=queue)
        tx.event("queue_paused", queue, key_id=caller.key_id)
    task_groups.limit(tx, unlimited)
    for write in writes:
        write(tx)
    task_groups.added(tx, batch.tasks)
    task_groups.ready(tx, [task for task in batch.tasks if task.state == READY and task.due is None])
    for row in waiting:
        tasks.move(tx, row, transitions.started(row, tx.now), "parent_ready", None)
    held = sorted({*held, *batch.to_hold}) if ends else []
    if held:
        tx.write("open_held_queues")
    for queue in held:
        tx.event("queue_resumed", queue, key_id=caller.key_id)
        tx.ready(queue)
    runtime.reach("import_entries.written")
    return Imported(
        imported=len(writes), known=batch.known, passed_over=batch.passed_over,
        left=ask.finish and not ends,
    )  # fmt: skip


def _read(entry: msgspec.Raw, place: int) -> Any:
    try:
        kind = KINDS.get(msgspec.json.decode(entry, type=Typed).type)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidRequest(f"entries[{place}]: not an object") from error
    if kind is None:
        raise InvalidRequest(f"entries[{place}].type: one of {', '.join(KINDS)}")
    try:
        return decode(bytes(entry), kind)
    except InvalidRequest as refusal:
        raise InvalidRequest(f"entries[{place}]: {refusal.detail}"[:DETAIL_CHARS_MAX]) from refusal


class _Batch:
    """Entries that are read together, and what the store has of what they name."""

    def __init__(self, tx: Transaction, caller: Caller, given: Sequence[Any]) -> None:
        self._tx, self._caller, self._given = tx, caller, given
        named = {getattr(one, "task_id", None) for one in given}
        for one in given:
            if isinstance(one, TaskEntry):
                named |= {one.parent_id, one.requeued_from, *one.depends_on}
        ids = sorted(one for one in named if one)
        self._there = tasks.each_known(tx, ids) if ids else {}
        self._removed = removed_tasks.of_tasks(tx, ids)  # they were here, and are not done again
        self._new: dict[str, Comer] = {}
        self._strangers: set[str] = set()
        self._lanes: set[tuple[int, str, int]] = set()
        self._heads: dict[tuple[str, str], int] = {}
        self._ids: set[str] = set()  # of what this batch makes beside tasks
        self.to_hold: set[int] = set()  # queues that get tasks and give leases
        self.known = 0
        self.passed_over: dict[str, str] = {}

    def plan(self) -> list[Write]:
        """What to write for each entry that is to be made."""
        writes = []
        for one in self._given:
            try:
                write = self._planned(one)
            except (Passed, TesseraError) as why:
                self.passed_over[_name(one)] = why.detail if isinstance(why, TesseraError) else str(why)
                continue
            if write is None:
                self.known += 1
            else:
                writes.append(write)
        self._missing = tasks.missing_lanes(self._tx, self._lanes)
        return writes

    @property
    def tasks(self) -> list[Comer]:
        """The tasks that are to be made."""
        return list(self._new.values())

    def lanes(self) -> list[tuple[int, str, int]]:
        """The lanes that the new tasks need and that are not there."""
        return self._missing

    def _planned(self, one: Any) -> Write | None:
        if getattr(one, "task_id", None) in self._removed:
            return None
        if isinstance(one, TaskEntry):
            return self._task(one)
        if isinstance(one, RecordEntry):
            return self._record(one)
        if isinstance(one, NoteEntry):
            return self._note(one)
        if one.task_id in self._strangers or not (one.task_id in self._there or one.task_id in self._new):
            raise Passed("its task is not here")
        if isinstance(one, ResultEntry):
            return self._result(one)
        if isinstance(one, InputEntry):
            return self._input(one)
        return self._question(one) if isinstance(one, QuestionEntry) else self._job(one)

    def _task(self, one: TaskEntry) -> Write | None:
        created_at = _instant(one.created_at, "created_at")
        there = self._there.get(one.task_id) or self._new.get(one.task_id)
        if there is not None:
            if there.created_at == created_at:
                return None
            self._strangers.add(one.task_id)
            raise Passed("another task has this id")
        if bytes(one.brief) == bytes(NULL):
            raise Passed("its brief was damaged where it comes from")
        queue = self._queue(one.queue)
        grants.covers_task(self._caller, queue.name, one.kind)
        grants.may_start(self._caller, EFFECT_RANK[one.effect_class])
        brief = briefs.accepted(one.brief, "brief")
        row = self._row(one, queue, created_at)
        if not queue.paused:
            self.to_hold.add(queue.queue)
        self._new[one.task_id] = Comer(
            queue.queue, one.kind, row["effect"], one.priority, created_at, row["uses"], row["state"],
            row["due"],
        )  # fmt: skip
        self._lanes.add((queue.queue, one.kind, row["effect"]))
        sha256 = briefs.digest(brief)
        stored = dict(
            task_id=one.task_id, sha256=sha256, brief=brief, traceparent=one.traceparent,
            title=titles.of_task(one.title, brief),
        )  # fmt: skip
        dependencies = json_text([id_ for id_ in dict.fromkeys(one.depends_on) if self._is_here(id_)])
        checkpoint = _text(one.checkpoint, "checkpoint", CHECKPOINT_BYTES_MAX)
        schema = _text(one.input_schema, "input_schema", INPUT_SCHEMA_BYTES_MAX)
        tombstone = None
        if row["state"] == DEAD:
            tombstone = failures.tombstone(
                queue, one.task_id, one.kind, sha256, one.failures, one.last_error, row["updated_at"]
            )  # fmt: skip

        def write(tx: Transaction) -> None:
            tx.write("import_task", **row)
            tx.write("import_brief", **stored)
            if row["parent_id"] is not None:
                tx.write("import_child", task_id=row["parent_id"], is_open=int(row["state"] not in ENDED))
            if row["dependencies"]:
                tx.write("mark_dependencies", dependencies=dependencies)
                tx.write("insert_dependencies", task_id=one.task_id, dependencies=dependencies)
            if checkpoint is not None:
                tx.write("import_checkpoint", task_id=one.task_id, checkpoint=checkpoint,
                         fencing_token=row["fencing_token"], saved_at=row["updated_at"])  # fmt: skip
            if schema is not None:
                tx.write("import_park_schema", task_id=one.task_id, park=one.parks, input_schema=schema)
            if one.unique_key is not None:
                after = None if one.unique_seconds is None else int(one.unique_seconds * SECOND_US)
                tx.write("import_unique_key", queue=queue.queue, unique_key=one.unique_key,
                         task_id=one.task_id, after_end=after)  # fmt: skip
            if tombstone is not None:
                record = RecordRow(TOMBSTONES, one.task_id, 1, tombstone, row["updated_at"])
                tx.save("insert_record", record)
                tx.write("insert_record_head", store=record.store, key=record.key, version=1)
                index.keep_record(tx, record, stored["title"] or "")
            tx.count(queue.queue, NEW, row["state"])
            for due in (row["due"], row["cancel_at"]):
                if due is not None and row["state"] not in ENDED:
                    tx.alarm(queue.queue, due)
            tx.event("imported", queue.queue, one.task_id, key_id=self._caller.key_id)

        return write

    def _row(self, one: TaskEntry, queue: QueueRow, created_at: int) -> dict[str, Any]:
        """A task's row as it is here: its relatives are those that are here, too."""
        depends_on = [id_ for id_ in dict.fromkeys(one.depends_on) if self._is_here(id_)]
        open_deps = sum(self._state(id_) not in ENDED for id_ in depends_on)
        state = STATE_NUMBER[one.state]
        reason = None
        if state == LEASED or (state == WAITING and one.waits_for == "dependencies"):
            state = READY
        if state == READY and open_deps:
            state, reason = WAITING, DEPENDENCIES
        elif state == WAITING:
            reason = INPUT if one.waits_for == "input" else CHILDREN
        before = one.requeued_from if one.requeued_from and self._is_here(one.requeued_from) else None
        parent = one.parent_id if one.parent_id and self._is_here(one.parent_id) else None
        if parent is not None and state not in ENDED and self._state(parent) != WAITING:
            parent = None  # it has gone on without this child
        not_before = _maybe(one.not_before, "not_before")
        due = not_before if state == READY and not_before and not_before > self._tx.now else None
        if reason == INPUT:
            due = _maybe(one.resume_at, "resume_at")
        return dict(
            task_id=one.task_id, queue=queue.queue, kind=one.kind, effect=EFFECT_RANK[one.effect_class],
            state=state, priority=one.priority, created_at=created_at,
            updated_at=_instant(one.updated_at, "updated_at"), due=due, not_before=not_before,
            fencing_token=one.fencing_token, attempts=one.attempts, failures=one.failures, parks=one.parks,
            parent_id=parent, dependencies=len(depends_on), pending_deps=open_deps, wait_reason=reason,
            park_reason=one.park_reason if reason == INPUT else None,
            parked_by=one.parked_by if reason == INPUT else None, last_error=one.last_error,
            cancel_reason=one.cancel_reason,
            requeued_from=before,
            cancel_at=_maybe(one.cancel_at, "cancel_at"), uses=resources.kept(one.uses, one.alone),
        )  # fmt: skip

    def _result(self, one: ResultEntry) -> Write | None:
        key = one.idempotency_key
        if self._tx.one("result_keyed", idempotency_key=key) is not None or f"result {key}" in self._ids:
            return None
        if removed_tasks.under_keys(self._tx, [key]):
            raise Passed("its idempotency key is in use")
        output = canonical(one.output, "output", OUTPUT_BYTES_MAX)
        if receipt_hash(one.task_id, one.fencing_token, one.ok, output, one.error) != one.sha256:
            raise Passed("its receipt does not fit what it holds")
        self._ids.add(f"result {key}")
        submitted_at, state = _instant(one.submitted_at, "submitted_at"), STATE_NUMBER[one.state]
        return lambda tx: tx.write(
            "import_result", task_id=one.task_id, idempotency_key=key, fencing_token=one.fencing_token,
            worker=one.worker, ok=int(one.ok), output=output, error=one.error, sha256=one.sha256,
            submitted_at=submitted_at, state=state,
        )  # fmt: skip

    def _input(self, one: InputEntry) -> Write | None:
        if self._tx.one("imported_input", task_id=one.task_id, park=one.park) is not None:
            return None
        text = canonical(one.input, "input", INPUT_BYTES_MAX)
        resumed_at = _instant(one.resumed_at, "resumed_at")
        return lambda tx: tx.write(
            "import_input", task_id=one.task_id, park=one.park, input=text, key_id=one.key_id,
            resumed_at=resumed_at,
        )  # fmt: skip

    def _question(self, one: QuestionEntry) -> Write | None:
        if self._tx.one("question_numbered", question_id=one.question_id) is not None:
            return None
        told = dict(
            question_id=one.question_id, task_id=one.task_id, park=one.park, fencing_token=one.fencing_token,
            worker=one.worker, key_id=one.key_id, text=one.text,
            answer_schema=_text(one.answer_schema, "answer_schema", INPUT_SCHEMA_BYTES_MAX),
            asked_at=_instant(one.asked_at, "asked_at"), answer=_text(one.answer, "answer", INPUT_BYTES_MAX),
            answered_by=one.answered_by, answer_key=one.answer_key,
            answered_at=_maybe(one.answered_at, "answered_at"),
        )  # fmt: skip
        return lambda tx: tx.write("import_question", **told)

    def _note(self, one: NoteEntry) -> Write | None:
        queue = self._queue(one.queue)
        if one.task_id is not None and (one.task_id in self._strangers or not self._is_here(one.task_id)):
            raise Passed("its task is not here")
        if self._tx.one("note_numbered", note_id=one.note_id, queues=None) is not None:
            return None
        created_at = _instant(one.created_at, "created_at")
        return lambda tx: tx.write(
            "import_note", note_id=one.note_id, queue=queue.queue, task_id=one.task_id, worker=one.worker,
            key_id=one.key_id, text=one.text, created_at=created_at,
        )  # fmt: skip

    def _job(self, one: JobEntry) -> Write | None:
        if self._tx.one("job_named", job_id=one.job_id) is not None:
            return None
        told = dict(
            job_id=one.job_id, task_id=one.task_id, fencing_token=one.fencing_token, key_id=one.key_id,
            model=one.model, status=one.status, usage=canonical(one.usage, "usage", USAGE_BYTES_MAX),
            cost_usd=one.cost_usd, created_at=_instant(one.created_at, "created_at"),
            updated_at=_instant(one.updated_at, "updated_at"),
        )  # fmt: skip
        return lambda tx: tx.write("import_job", **told)

    def _record(self, one: RecordEntry) -> Write | None:
        grants.holds_store(self._caller)
        name = one.store, one.key
        if name not in self._heads:
            head = self._tx.one("record_head", store=one.store, key=one.key)
            self._heads[name] = 0 if head is None else head.version
        head_version = self._heads[name]
        value = canonical(one.value, "value", RECORD_BYTES_MAX)
        row = RecordRow(one.store, one.key, one.version, value, _instant(one.created_at, "created_at"))
        if one.version <= head_version:
            there = self._tx.one(
                "record_created", store=one.store, key=one.key, version=one.version
            )  # fmt: skip
            if there is not None and there.value != row.created_at:
                raise Passed("another record has this key")
            return None
        if one.version != head_version + 1:
            raise Passed("the version before it is missing")
        self._heads[name] = one.version

        def write(tx: Transaction) -> None:
            tx.save("insert_record", row)
            if head_version:
                tx.write("move_record_head", store=row.store, key=row.key, version=row.version,
                         read_version=head_version)  # fmt: skip
            else:
                tx.write("insert_record_head", store=row.store, key=row.key, version=row.version)
            index.keep_record(tx, row)

        return write

    def _queue(self, name: str) -> QueueRow:
        queue = tasks.queue_known(self._tx, self._caller, name)
        grants.covers_queue(self._caller, name)
        if queue.workspace_id is not None:
            raise Passed("a workspace's queue takes the tasks that are defined for its agents")
        return queue

    def _is_here(self, task_id: str) -> bool:
        return task_id in self._there or task_id in self._new

    def _state(self, task_id: str) -> int:
        known: TaskRow | Comer = self._there.get(task_id) or self._new[task_id]
        return known.state


def _name(one: Any) -> str:
    """What an answer calls an entry."""
    if isinstance(one, RecordEntry):
        return f"{one.store}/{one.key}/{one.version}"
    for name in ("idempotency_key", "question_id", "note_id", "job_id", "task_id"):
        if (found := getattr(one, name, None)) is not None:
            return str(found)
    return str(type(one).__name__)


def _text(document: Any, where: str, size: int) -> str | None:
    return None if bytes(document) == bytes(NULL) else canonical(document, where, size)


def _instant(stamp: str, field: str) -> int:
    try:
        return instant_us(stamp)
    except (ValueError, TypeError, OverflowError) as error:
        raise Passed(f"{field}: not a time") from error


def _maybe(stamp: str | None, field: str) -> int | None:
    return None if stamp is None else _instant(stamp, field)
