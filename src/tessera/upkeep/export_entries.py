"""export_entries: read what a store holds, page by page, in the form of `entries.py`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any

import msgspec
from msgspec import Raw

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_BYTES_MAX, SECOND_US, TASKS_PER_EXPORT_READ
from tessera.core.models import NULL
from tessera.core.names import EFFECT_CLASSES, TOMBSTONES
from tessera.core.states import INPUT, STATES, WAIT_REASONS, WAITING
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.handover import handover, titles
from tessera.limits import resources
from tessera.queue import briefs, tasks
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.upkeep.entries import (
    Entry,
    InputEntry,
    JobEntry,
    NoteEntry,
    QuestionEntry,
    RecordEntry,
    ResultEntry,
    TaskEntry,
)
from tessera.upkeep.models import Exported, ExportEntries
from tessera.upkeep.rows import ExportedRecord

_encode = msgspec.json.Encoder().encode
_ANY_STATE = json_text(list(range(len(STATES))))


def export_entries(tx: Transaction, runtime: Runtime, caller: Caller, ask: ExportEntries) -> Exported:
    """A page of tasks, oldest first, each followed by its results, inputs, questions, notes and model jobs;
    or a page of notes about queues, or of records. A page ends after some 4 MiB. Tasks of workspaces are left
    out.
    """
    grants.is_admin(caller)
    read = {"tasks": _tasks, "notes": _notes, "records": _records}[ask.what]
    entries: list[Raw] = []
    size, after = 0, None
    for cursor, some in read(tx, caller, ask):
        documents = [_encode(one) for one in some]
        entries += map(Raw, documents)
        size, after = size + sum(map(len, documents)), cursor
        if size >= PAGE_BYTES_MAX or len(entries) >= ask.limit:
            return Exported(entries=entries, next=after)
    return Exported(entries=entries, next=None)


Pages = Iterator[tuple[str, Sequence[Entry]]]  # a cursor, and the entries that end there


def _queues(tx: Transaction, caller: Caller, names: str | None) -> str:
    """The numbers of the queues that are meant, as a JSON array."""
    if names is None:
        found = [one for one in tasks.queues_in_sight(tx, caller) if grants.sees_queue(caller, one.name)]
    else:
        found = [tasks.queue_known(tx, caller, name) for name in names.split(",")]
        for one in found:
            grants.covers_queue(caller, one.name)
    return json_text([one.queue for one in found if one.workspace_id is None])


def _tasks(tx: Transaction, caller: Caller, ask: ExportEntries) -> Pages:
    queues = _queues(tx, caller, ask.queues)
    last = 0 if not ask.after else tasks.known(tx, caller, ask.after).serial
    while True:
        rows: list[TaskRow] = tx.all(
            "tasks_page_of", after=last, limit=TASKS_PER_EXPORT_READ, queues=queues, kind=None,
            states=_ANY_STATE,
        )  # fmt: skip
        if not rows:
            return
        about = _About(tx, rows)
        for row in rows:
            yield row.task_id, [about.task(row), *about.following(row)]
        last = rows[-1].serial


class _About:
    """All that the store keeps of some tasks beside their rows."""

    def __init__(self, tx: Transaction, rows: Sequence[TaskRow]) -> None:
        serials = json_text([row.serial for row in rows])
        self._tx = tx
        self._briefs = briefs.each_intact(tx, rows)
        self._titles = handover.titles_of(tx, [row.serial for row in rows])
        self._keys = {one.serial: one for one in tx.all("keys_of_tasks", serials=serials)}
        self._results = _by_task(tx.all("exported_results", serials=serials))
        self._inputs = _by_task(tx.all("exported_inputs", serials=serials))
        self._questions = _by_task(tx.all("exported_questions", serials=serials))
        self._notes = _by_task(tx.all("exported_notes", serials=serials))
        self._jobs = _by_task(tx.all("exported_jobs", serials=serials))

    def task(self, row: TaskRow) -> TaskEntry:
        """The task itself. A damaged brief is null, so that whoever imports it is told."""
        brief = self._briefs.get(row.serial)
        title = self._titles.get(row.serial)
        parked = row.state == WAITING and row.wait_reason == INPUT
        schema = self._tx.one("schema_of_park", serial=row.serial, park=row.parks) if parked else None
        told = self._tx.one("progress_of", serial=row.serial) if row.attempts or row.requeued_from else None
        key = self._keys.get(row.serial)
        return TaskEntry(
            task_id=row.task_id,
            queue=tasks.queue_of(self._tx, row).name,
            kind=row.kind,
            effect_class=EFFECT_CLASSES[row.effect],
            priority=row.priority,
            state=STATES[row.state],
            brief=NULL if brief is None else Raw(brief.text.encode()),
            created_at=rfc3339(row.created_at),
            updated_at=rfc3339(row.updated_at),
            title=None if brief is None or title == titles.of_brief(brief.text) else title,
            traceparent=None if brief is None else brief.traceparent,
            parent_id=tasks.id_of(self._tx, row.parent),
            depends_on=tasks.dependency_ids(self._tx, row),
            requeued_from=tasks.id_of(self._tx, row.requeued_from),
            waits_for=None if row.wait_reason is None else WAIT_REASONS[row.wait_reason],
            not_before=rfc3339_or_none(row.not_before),
            cancel_at=rfc3339_or_none(row.cancel_at),
            fencing_token=row.fencing_token,
            attempts=row.attempts,
            failures=row.failures,
            parks=row.parks,
            park_reason=row.park_reason,
            parked_by=row.parked_by,
            resume_at=rfc3339_or_none(row.due) if parked else None,
            input_schema=NULL if schema is None else Raw(schema.value.encode()),
            last_error=row.last_error,
            cancel_reason=row.cancel_reason,
            checkpoint=_raw(None if told is None else told.checkpoint),
            uses=resources.named(row.uses, resources.TOGETHER),
            alone=resources.named(row.uses, resources.ALONE),
            unique_key=None if key is None else key.unique_key,
            unique_seconds=None if key is None or key.after_end is None else key.after_end / SECOND_US,
        )

    def following(self, row: TaskRow) -> Iterator[Entry]:
        """What came of it, and what was said about it."""
        task_id, queue = row.task_id, tasks.queue_of(self._tx, row).name
        for one in self._results.get(row.serial, ()):
            if not one.output:  # removed, and with it what its receipt is made of
                continue
            yield ResultEntry(
                task_id, one.idempotency_key, one.fencing_token, one.worker, bool(one.ok), _raw(one.output),
                one.error, one.sha256, rfc3339(one.submitted_at), STATES[one.state],
            )  # fmt: skip
        for one in self._inputs.get(row.serial, ()):
            yield InputEntry(task_id, one.park, _raw(one.input), one.key_id, rfc3339(one.resumed_at))
        for one in self._questions.get(row.serial, ()):
            yield QuestionEntry(
                task_id, one.question_id, one.park, one.fencing_token, one.worker, one.key_id, one.text,
                _raw(one.answer_schema), rfc3339(one.asked_at), _raw(one.answer), one.answered_by,
                one.answer_key, rfc3339_or_none(one.answered_at),
            )  # fmt: skip
        for one in self._notes.get(row.serial, ()):
            yield NoteEntry(
                one.note_id, queue, task_id, one.worker, one.key_id, one.text, rfc3339(one.created_at)
            )  # fmt: skip
        for one in self._jobs.get(row.serial, ()):
            yield JobEntry(
                task_id, one.job_id, one.fencing_token, one.key_id, one.model, one.status, _raw(one.usage),
                one.cost_usd, rfc3339(one.created_at), rfc3339(one.updated_at),
            )  # fmt: skip


def _notes(tx: Transaction, caller: Caller, ask: ExportEntries) -> Pages:
    """The notes about queues themselves."""
    queues = _queues(tx, caller, ask.queues)
    after = _number(ask.after)
    while rows := tx.all("exported_queue_notes", queues=queues, after=after, limit=ask.limit):
        for row in rows:
            name = tx.one("queue_numbered", queue=row.queue).name
            note = NoteEntry(
                row.note_id, name, None, row.worker, row.key_id, row.text, rfc3339(row.created_at)
            )  # fmt: skip
            yield str(row.note), [note]
        after = rows[-1].note


def _records(tx: Transaction, caller: Caller, ask: ExportEntries) -> Pages:
    """Every version of every record, but for the tombstones: these go with their tasks."""
    grants.holds_store(caller)
    store, key, version = "", "", 0
    if ask.after:
        store, _, rest = ask.after.partition("/")
        key, _, number = rest.rpartition("/")
        version = _number(number)
    while True:
        rows: list[ExportedRecord] = tx.all(
            "exported_records", store=store, key=key, version=version, tombstones=TOMBSTONES, limit=8
        )
        if not rows:
            return
        for row in rows:
            entry = RecordEntry(row.store, row.key, row.version, _raw(row.value), rfc3339(row.created_at))
            yield f"{row.store}/{row.key}/{row.version}", [entry]
        store, key, version = rows[-1].store, rows[-1].key, rows[-1].version


def _number(cursor: str | None) -> int:
    if not cursor:
        return 0
    if not (cursor.isascii() and cursor.isdigit() and len(cursor) < 19):
        raise NotFound("after: no such place: give the next of a page")
    return int(cursor)


def _by_task(rows: Iterable[Any]) -> dict[int, list[Any]]:
    return {serial: list(some) for serial, some in groupby(rows, lambda row: row.serial)}


def _raw(text: str | None) -> Raw:
    return NULL if text is None else Raw(text.encode())
