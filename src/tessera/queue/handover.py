"""What others pass on to whoever works on a task, as leases, looks and lists show it."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Raw, structs

from tessera.core.canonical_json import json_text
from tessera.core.limits import ANSWERS_WITH_LEASE_BYTES_MAX, NOTES_WITH_LEASE_MAX, QUESTIONS_WITH_LEASE_MAX
from tessera.core.models import NULL
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.lineage import lineages
from tessera.queue.models import Handover, Instructions, Note, Progress, Question
from tessera.queue.overdue import TIMED_OUT
from tessera.queue.rows import (
    InstructionsRow,
    NoteRow,
    ProgressRow,
    QuestionRow,
    QueueRow,
    ShownRow,
    TaskRow,
    TitleRow,
)
from tessera.storage.port import Transaction


def of_task(tx: Transaction, queue: QueueRow, task: TaskRow, instructions: list[Instructions]) -> Handover:
    """What is passed on with a task, and these instructions."""
    told: ProgressRow | None = tx.one("progress_of", serial=task.serial)
    serials = json_text(lineages.history(tx, task))
    notes = tx.all("newest_notes", serials=serials, queue=queue.queue, limit=NOTES_WITH_LEASE_MAX)
    numbers = tx.all("question_numbers_of_task", serials=serials, limit=QUESTIONS_WITH_LEASE_MAX)
    return Handover(
        title=title_of(tx, task),
        instructions=instructions,
        notes=[note(row) for row in notes],
        questions=_with_room(questions(tx, [row.value for row in numbers])),
        progress=progress(told),
        checkpoint=NULL if told is None or told.checkpoint is None else Raw(told.checkpoint.encode()),
    )


def without_title(found: Handover, task: TaskRow) -> Handover:
    """The same for somebody who may not know what the task is about."""
    return structs.replace(found, title=task.kind)


def title_of(tx: Transaction, task: TaskRow) -> str:
    """What lists call a task."""
    return titles_of(tx, [task.serial]).get(task.serial) or task.kind


def titles_of(tx: Transaction, serials: Sequence[int]) -> dict[int, str]:
    """The titles of some tasks; one may be empty, as its brief is."""
    from tessera.queue import titles

    rows: list[TitleRow] = tx.all("titles_of", serials=json_text(list(serials)))
    return {
        row.serial: titles.of_beginning((row.beginning or b"").decode(errors="replace"))
        if row.title is None
        else row.title
        for row in rows
    }


def all_instructions(tx: Transaction, queue: QueueRow, kind: str | None = None) -> list[Instructions]:
    """The instructions of a queue with their texts, or only those that count for one kind."""
    rows: list[InstructionsRow] = tx.all("instructions_of", queue=queue.queue, kind=kind)
    return [instructions(queue, row) for row in rows if row.text]


def instructions_for(
    tx: Transaction, queue: QueueRow, task: TaskRow, worker: str, since: int
) -> tuple[list[Instructions], list[ShownRow]]:
    """The instructions that come with a lease of `since`, and what to note of them: a worker gets the text of
    each version once. A lease that is told again has the same text.
    """
    rows = all_instructions(tx, queue, task.kind)
    if not rows:
        return [], []
    shown: dict[str, ShownRow] = {
        row.kind: row for row in tx.all("instructions_shown", queue=queue.queue, worker=worker)
    }
    told, new = [], []
    for row in rows:
        before = shown.get(row.kind or "")
        if before is not None and before.version == row.version and before.shown_at < since:
            row = structs.replace(row, text=None)
        else:
            new.append(ShownRow(queue.queue, worker, row.kind or "", row.version, since))
        told.append(row)
    return told, new


def instructions(queue: QueueRow, row: InstructionsRow) -> Instructions:
    """One version of some instructions as it is shown."""
    return Instructions(queue.name, row.kind or None, row.version, row.text, rfc3339(row.created_at))


def note(row: NoteRow) -> Note:
    """A note as it is shown."""
    return Note(
        note_id=row.note_id,
        queue=row.queue,
        task_id=row.task_id,
        worker=row.worker,
        key_id=row.key_id,
        text=row.text,
        created_at=rfc3339(row.created_at),
    )


def progress(row: ProgressRow | None) -> Progress | None:
    """How far an attempt has told that it is; None if it has not."""
    if row is None or row.told_at is None:
        return None
    return Progress(row.line, row.fraction, rfc3339(row.told_at), row.fencing_token)


def progressed(
    tx: Transaction, task: TaskRow, line: str | None, fraction: float | None, checkpoint: str | None
) -> ProgressRow:
    """What is kept once a task's holder has told how far it is; what it leaves out stays, if it is of this
    attempt.
    """
    before: ProgressRow | None = tx.one("progress_of", serial=task.serial)
    row = before or ProgressRow(task.serial, task.fencing_token, None, None, None, None, None)
    if row.fencing_token != task.fencing_token:
        row = structs.replace(row, fencing_token=task.fencing_token, line=None, fraction=None, told_at=None)
    if line is not None or fraction is not None:
        line = row.line if line is None else line
        fraction = row.fraction if fraction is None else fraction
        row = structs.replace(row, line=line, fraction=fraction, told_at=tx.now)
    if checkpoint is not None:
        row = structs.replace(row, checkpoint=checkpoint, saved_at=tx.now)
    return row


def questions(tx: Transaction, numbers: Sequence[int]) -> list[Question]:
    """Some questions with their answers, oldest first."""
    return [question(row) for row in question_rows(tx, numbers)]


def question_rows(tx: Transaction, numbers: Sequence[int]) -> list[QuestionRow]:
    """The same as they are stored."""
    return tx.all("each_question", questions=json_text(list(numbers))) if numbers else []


def question(row: QuestionRow) -> Question:
    """A question as it is shown. What ended the park that it was asked with is its answer, unless that was
    time.
    """
    answer, by, at, timed_out = row.answer, row.answered_by, row.answered_at, False
    if answer is None and row.park_input is not None:
        timed_out = at is None and row.park_input == TIMED_OUT
        if not timed_out:
            answer, by, at = row.park_input, by or row.park_answered_by, at or row.park_ended_at
    return Question(
        question_id=row.question_id,
        task_id=row.task_id,
        queue=row.queue,
        kind=row.kind,
        question=row.text,
        answer_schema=NULL if row.answer_schema is None else Raw(row.answer_schema.encode()),
        park=row.park,
        asked_by=row.worker,
        asked_key=row.key_id,
        asked_at=rfc3339(row.asked_at),
        timed_out=timed_out,
        answer=NULL if answer is None else Raw(answer.encode()),
        answered_by=by,
        answered_at=rfc3339_or_none(at),
    )


def _with_room(found: list[Question]) -> list[Question]:
    """Questions with the newest answers that fit on a lease."""
    room = ANSWERS_WITH_LEASE_BYTES_MAX
    kept = []
    for one in reversed(found):
        room -= len(bytes(one.answer))
        kept.append(one if room >= 0 else structs.replace(one, answer=NULL))
    return kept[::-1]
