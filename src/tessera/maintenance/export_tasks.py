"""Build the export entries for tasks, for their related data, and for tasks that retention removed.

An entry is one line of an export file (see `entries.py`). A serial is a task's row number, its brief is its
input, and a parked task waits for human input. A leaf is what retention keeps of one attempt at a deleted
task, including the hash of its result (the receipt).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, Final

import msgspec
from msgspec import UNSET, Raw
from msgspec.structs import replace

from tessera.changes import records
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.limits import SECOND_US
from tessera.core.models import NULL, raw
from tessera.core.names import EFFECT_CLASSES, TOMBSTONES
from tessera.core.states import DEAD, ENDED, INPUT, STATES, WAIT_REASONS, WAITING
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.maintenance.entries import (
    EditEntry,
    Entry,
    InputEntry,
    JobEntry,
    NoteEntry,
    QuestionEntry,
    RemovedEntry,
    RemovedReceipt,
    ResultEntry,
    RoundEntry,
    TaskEntry,
    TaskProgress,
    TaskWaits,
    Tombstone,
)
from tessera.maintenance.rows import ExportedLeaf, ExportedLink, ExportedNote, ExportedResult, TaskDetails
from tessera.queue.lifecycle import handover
from tessera.queue.limits import resources
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, removed_tasks, routes, stored_results, tasks, titles
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction
from tessera.storage.tables.declarations import TABLES, Exported

_DEPENDENCY, _INHERITED, _OUTSIDE = range(3)  # the roles of an ExportedLink
_DAMAGED: Final = "is damaged in the exported store: run `tessera verify` there"


class TaskPage:
    """A page of tasks and all their related data, read with one statement per table."""

    def __init__(
        self,
        tx: Transaction,
        rows: Sequence[TaskRow],
        queues: Mapping[int, str],
        left_out: dict[str, str],
    ) -> None:
        """Read the related data of the tasks in `rows`.

        Args:
            queues: The names of the queues being exported, keyed by queue id.
            left_out: Receives the reason for each damaged item that cannot be exported.
        """
        serials = json_text([row.serial for row in rows])
        self._tx = tx
        self._queues = queues
        self._left_out = left_out
        self._briefs = briefs.each_intact(tx, rows)
        self._titles = handover.stored_titles(tx, [row.serial for row in rows])
        self._details = {part.serial: part for part in tx.all("exported_details", serials=serials)}
        self._links = _by_task(tx.all("exported_links", serials=serials, queues=json_text(list(queues))))
        self._rows = {
            table.name: _by_task(tx.all(part.query, serials=serials))
            for table in TABLES
            if isinstance(part := table.export, Exported) and part.query
        }
        self._changes = {row.task_id: row for row in tx.all("code_changes_of", serials=serials)}
        rounds = tx.all("code_rounds_of", serials=serials) if self._changes else []
        self._rounds = group_by(rounds, lambda row: row.task_id)
        self._waits = suspensions.of_tasks(tx, (row.serial for row in rows))
        emptied = [
            row.task_id for row in rows if any(not part.output for part in self._rows_of(row, "results"))
        ]
        self._leaves = removed_tasks.of_tasks(tx, emptied)

    def entries(self, row: TaskRow) -> list[Entry]:
        """Return a task's entry, followed by the entries for its related data."""
        task = self._task(row)
        waits = self._waits.get(row.serial)
        if waits is not None:
            has_unfinished = row.state not in ENDED and row.pending_children > 0
            flags = (waits.is_suspended, waits.needs_cleanup, has_unfinished, suspensions.mailboxes_of(waits))
            task = replace(task, waits=TaskWaits(*map(bool, flags)))
        return [self._with_relations(task, row), *self._parts(row)]

    def _task(self, row: TaskRow) -> TaskEntry:
        """Return a task's export entry, without its waits, progress and some relatives.

        If the task's input (`brief`) is damaged, it is exported as null, which makes an import skip the task.
        """
        brief = self._briefs.get(row.serial)
        if brief is None:
            self._left_out[row.task_id] = f"its brief {_DAMAGED}"
        title = self._titles.get(row.serial)
        details: TaskDetails = self._details[row.serial]
        change = self._changes.get(row.task_id)
        parked = row.state == WAITING and row.wait_reason == INPUT
        return TaskEntry(
            task_id=row.task_id,
            queue=self._queues[row.queue],
            kind=row.kind,
            effect_class=EFFECT_CLASSES[row.effect],
            state=STATES[row.state],
            brief=NULL if brief is None else raw(brief.text),
            created_at=rfc3339(row.created_at),
            updated_at=rfc3339(row.updated_at),
            title=None if brief is None or title == titles.of_brief(brief.text) else title,
            traceparent=None if brief is None else brief.traceparent,
            layout=(brief and brief.layout) or UNSET,
            parent_id=details.parent_id,
            depends_on=self._linked(row, _DEPENDENCY),
            requeued_from=details.requeued_from,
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
            input_schema=raw(details.input_schema) if parked else NULL,
            last_error=row.last_error,
            cancel_reason=row.cancel_reason,
            checkpoint=next((raw(part.checkpoint) for part in self._rows_of(row, "progress")), NULL),
            uses=resources.named(routes.own_uses(row), resources.TOGETHER),
            alone=resources.named(routes.own_uses(row), resources.ALONE),
            route=routes.route_of(row) or UNSET,
            code_change=records.change_in(change) if change else UNSET,
            picked_parks=UNSET if change is None or change.picked_parks is None else change.picked_parks,
            labels=label_text.decode(row.labels) or UNSET,
            unread_by=next((part.sender for part in self._rows_of(row, "sent_tasks")), UNSET),
            unique_key=details.unique_key,
            unique_seconds=details.after_end / SECOND_US if details.after_end is not None else None,
            **tasks.facts_by_name(row),
        )

    def _with_relations(self, task: TaskEntry, row: TaskRow) -> TaskEntry:
        """Return a copy of a task's entry with its progress and its further relatives."""
        details: TaskDetails = self._details[row.serial]
        links: Sequence[ExportedLink] = self._links.get(row.serial, ())
        later = [link for link in links if link.other > row.serial and link.queue in self._queues]
        for part in self._rows_of(row, "progress"):
            times = rfc3339_or_none(part.told_at), rfc3339_or_none(part.saved_at)
            task = replace(task, progress=TaskProgress(part.fencing_token, part.line, part.fraction, *times))
        return replace(
            task,
            unique_key_released=(details.unique_key is not None and not details.holds_key) or UNSET,
            inherited_children=self._linked(row, _INHERITED) or UNSET,
            later={link.task_id: rfc3339(link.created_at) for link in later} or UNSET,
            not_exported=self._linked(row, _OUTSIDE) or UNSET,
            missing_inputs=bool(details.missing_inputs) or UNSET,
        )

    def _rows_of(self, row: TaskRow, table: str) -> Sequence[Any]:
        """Return a task's rows in a table that declares a query for exports."""
        return self._rows[table].get(row.serial, ())

    def _linked(self, row: TaskRow, role: int) -> list[str]:
        return [link.task_id for link in self._links.get(row.serial, ()) if link.role == role]

    def _parts(self, row: TaskRow) -> Iterator[Entry]:
        task_id = row.task_id
        queue = self._queues[row.queue]
        for part in self._rows_of(row, "results"):
            result = self._result(task_id, part)
            if result is not None:
                yield result
        for part in self._rows_of(row, "task_inputs"):
            yield InputEntry(task_id, part.park, raw(part.input), part.key_id, rfc3339(part.resumed_at))
        for part in self._rows_of(row, "questions"):
            yield QuestionEntry(
                task_id,
                part.question_id,
                part.park,
                part.fencing_token,
                part.worker,
                part.key_id,
                part.text,
                raw(part.answer_schema),
                rfc3339(part.asked_at),
                raw(part.answer),
                part.answered_by,
                part.answer_key,
                rfc3339_or_none(part.answered_at),
                part.wait_key or UNSET,
                rfc3339_or_none(part.expires_at) or UNSET,
                bool(part.is_withdrawn) or UNSET,
                part.purpose or "general",
                msgspec.json.decode(part.subject) if part.subject else UNSET,
                part.closed_as or UNSET,
            )
        for part in self._rows_of(row, "notes"):
            yield note_entry(part, queue, task_id)
        for part in self._rows_of(row, "jobs"):
            yield JobEntry(
                task_id,
                part.job_id,
                part.fencing_token,
                part.key_id,
                part.model,
                part.status,
                raw(part.usage),
                part.cost_usd,
                rfc3339(part.created_at),
                rfc3339(part.updated_at),
                part.worker or UNSET,
            )
        for number, part in enumerate(self._rows_of(row, "task_edits"), 1):
            yield EditEntry(
                task_id,
                number,
                part.change_id,
                part.key_id,
                rfc3339(part.edited_at),
                self._tx.one("queue_numbered", queue=part.queue).name,
                part.priority,
                rfc3339_or_none(part.not_before),
                rfc3339_or_none(part.cancel_at),
                part.sha256,
                raw(part.brief),
                part.title,
                part.attempts,
            )
        for part in self._rounds.get(task_id, ()):
            yield RoundEntry(
                task_id,
                part.number,
                part.ran_in,
                part.worker,
                part.key_id,
                raw(part.output),
                raw(part.agent),
                raw(part.landing),
                part.why,
                part.cause,
                rfc3339_or_none(part.submitted_at),
                rfc3339_or_none(part.ended_at),
                part.agent_token,
                part.landing_token,
            )

    def _result(self, task_id: str, result: ExportedResult) -> ResultEntry | None:
        entry = ResultEntry(
            task_id,
            result.idempotency_key,
            result.fencing_token,
            result.worker,
            bool(result.ok),
            output=NULL,
            error=None,
            sha256=result.sha256,
            submitted_at=rfc3339(result.submitted_at),
            state=STATES[result.state],
        )
        if stored_results.is_intact(
            task_id, result.fencing_token, entry.ok, result.output, result.error, result.sha256
        ):
            return replace(
                entry,
                output=Raw(result.output),
                error=None if result.error is None else result.error.decode(),
            )
        for leaf in self._leaves.get(task_id, ()):
            if not result.output and leaf.sha256 is not None and leaf.sha256.hex() == result.sha256:
                day = removed_tasks.day_text(leaf.removed_on)
                return replace(entry, removed_on=day)
        self._left_out[result.idempotency_key] = f"this result of task {task_id} {_DAMAGED}"
        return None


def note_entry(row: ExportedNote, queue: str, task_id: str | None) -> NoteEntry:
    """Return the entry for a note on a task, or on a queue if `task_id` is None."""
    return NoteEntry(
        row.note_id,
        queue,
        task_id,
        row.worker,
        row.key_id,
        row.text,
        rfc3339(row.created_at),
        row.kind or "general",
        row.subject or UNSET,
    )


def removed_entries(
    tx: Transaction, leaves: Sequence[ExportedLeaf], queues: Mapping[int, str]
) -> dict[int, RemovedEntry]:
    """Build the export entries of deleted tasks from their receipts (records of their results).

    `leaves` is one page of receipts. A task can have receipts on several pages, so its entry is built only
    when its final receipt comes up. The returned dict is keyed by that receipt's number.

    Tasks that still exist are skipped.
    """
    last = {
        removed_tasks.unpacked(item.task): item for item in leaves if item.is_last and item.queue in queues
    }
    receipts_by_task = removed_tasks.of_tasks(tx, last.keys() - tasks.named(tx, last).keys())
    keyed = [row.leaf for rows in receipts_by_task.values() for row in rows if row.has_own_key]
    keys = {item.leaf: item.key.hex() for item in tx.all("exported_leaf_keys", leaves=json_text(keyed))}
    dead = json_text([task_id for task_id, rows in receipts_by_task.items() if rows[-1].state == DEAD])
    tombstones = {
        item.task_id: Tombstone(raw(item.value), rfc3339(item.created_at), words="")
        for item in tx.all("exported_tombstones", task_ids=dead, tombstones=TOMBSTONES)
    }
    owners: dict[str, list[str]] = {}
    for item in tx.all("owners_of", task_ids=json_text(list(receipts_by_task))):
        owners.setdefault(item.task_id, []).append(item.owner)
    return {
        rows[-1].leaf: RemovedEntry(
            task_id=task_id,
            queue=rows[-1].queue_name,
            kind=rows[-1].kind,
            effect_class=EFFECT_CLASSES[last[task_id].effect],
            removed_on=removed_tasks.day_text(rows[-1].removed_on),
            receipts=[
                RemovedReceipt(
                    row.fencing_token,
                    STATES[row.state],
                    rfc3339(row.at),
                    None if row.sha256 is None else row.sha256.hex(),
                    keys.get(row.leaf),
                )
                for row in rows
            ],
            tombstone=tombstones.get(task_id),
            owners=owners.get(task_id, UNSET),
        )
        for task_id, rows in receipts_by_task.items()
    }


def _by_task(rows: Iterable[Any]) -> dict[int, list[Any]]:
    return {serial: list(group) for serial, group in groupby(rows, lambda row: row.serial)}
