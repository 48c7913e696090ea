"""Build a task's handover: the instructions, notes, questions and progress that a worker receives.

The operations that manage notes, questions and instructions are in the `tessera.queue.handover` package.

A task's *serial* is its row number, and its *brief* is its input. A task that is *parked* has ended its lease
to wait for an answer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET, structs

from tessera.core.canonical_json import json_text
from tessera.core.limits import QUESTIONS_WITH_LEASE_MAX
from tessera.core.models import NULL, raw
from tessera.core.purposes import PERSON_LABEL, meaning_of
from tessera.core.task_addresses import is_from_agent
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.queue.models import Handover, Instructions, Note, Progress, Question
from tessera.queue.rows import (
    TIMED_OUT,
    InstructionsRow,
    NoteRow,
    ProgressRow,
    QuestionRow,
    QueueRow,
    ShownRow,
    TaskRow,
    TitleRow,
)
from tessera.queue.state import lineages
from tessera.storage.port import Transaction

NOTES_WITH_LEASE_MAX: Final = 10  # the newest notes on the task, and as many on its queue
ANSWERS_WITH_LEASE_BYTES_MAX: Final = 1 << 20  # total size of the answers sent with a lease


def of_task(tx: Transaction, queue: QueueRow, task: TaskRow, instructions: list[Instructions]) -> Handover:
    """Build a task's handover: the instructions, notes, questions and progress that a worker receives."""
    report: ProgressRow | None = tx.one("progress_of", serial=task.serial)
    serials = json_text(lineages.history(tx, task))
    notes = tx.all("newest_notes", serials=serials, queue=queue.queue, limit=NOTES_WITH_LEASE_MAX)
    numbers = tx.all("question_numbers_of_task", serials=serials, limit=QUESTIONS_WITH_LEASE_MAX)
    return Handover(
        title=title_of(tx, task),
        instructions=instructions,
        notes=[note(row) for row in notes],
        questions=_with_room(questions(tx, [row.value for row in numbers])),
        progress=progress(report),
        checkpoint=raw(None if report is None else report.checkpoint),
    )


def title_of(tx: Transaction, task: TaskRow) -> str:
    """Return a task's title. If the title is empty, return the task's kind."""
    return titles_of(tx, [task.serial]).get(task.serial) or task.kind


def titles_of(tx: Transaction, serials: Sequence[int]) -> dict[int, str]:
    """Return task titles without secrets, keyed by task serial (row number).

    A task with an empty input may have an empty title.
    """
    from tessera.queue.state import titles

    return {serial: titles.displayed(title, brief) for serial, title, brief in titled_inputs(tx, serials)}


def stored_titles(tx: Transaction, serials: Sequence[int]) -> dict[int, str]:
    """Return task titles unchanged, for copying them, keyed by task serial."""
    return {serial: title for serial, title, _ in titled_inputs(tx, serials)}


def titled_inputs(tx: Transaction, serials: Sequence[int]) -> Iterator[tuple[int, str, str]]:
    """Yield each task's serial, its stored title and the beginning of its input."""
    # Imported lazily: it loads `tessera.data.recall`, which claims and heartbeats rarely need.
    from tessera.queue.state import titles

    rows: list[TitleRow] = tx.all("titles_of", serials=json_text(list(serials)))
    for row in rows:
        brief = (row.beginning or b"").decode(errors="replace")
        yield row.serial, titles.of_beginning(brief) if row.title is None else row.title, brief


def all_instructions(tx: Transaction, queue: QueueRow, kind: str | None = None) -> list[Instructions]:
    """Return the instructions that an admin has set for a queue's workers.

    If `kind` is given, return only the instructions that apply to that task kind.
    """
    rows: list[InstructionsRow] = tx.all("instructions_of", queue=queue.queue, kind=kind)
    return [instructions(queue, row) for row in rows if row.text]


def instructions_for(
    tx: Transaction, queue: QueueRow, task: TaskRow, worker: str, since: int
) -> tuple[list[Instructions], list[ShownRow]]:
    """Return the queue instructions to send to `worker`, and the rows that record their delivery.

    To save space, `text` is None in instructions that the worker already received with an earlier lease.
    `since` is the start time of the current lease.
    """
    rows = all_instructions(tx, queue, task.kind)
    if not rows:
        return [], []
    shown: dict[str, ShownRow] = {
        row.kind: row for row in tx.all("instructions_shown", queue=queue.queue, worker=worker)
    }
    delivered = []
    new_rows = []
    for row in rows:
        last_shown = shown.get(row.kind or "")
        # A delivery during this lease does not count: the response may have been lost and the claim retried.
        if last_shown is not None and last_shown.version == row.version and last_shown.shown_at < since:
            row = structs.replace(row, text=None)
        else:
            new_rows.append(ShownRow(queue.queue, worker, row.kind or "", row.version, since))
        delivered.append(row)
    return delivered, new_rows


def instructions(queue: QueueRow, row: InstructionsRow) -> Instructions:
    """Convert an instructions row to its API model."""
    return Instructions(queue.name, row.kind or None, row.version, row.text, rfc3339(row.created_at))


def note(row: NoteRow) -> Note:
    """Convert a note row to its API model."""
    kind = row.kind or "general"
    worker = row.worker
    if worker and kind == "message" and is_from_agent(row.text):  # every message is stored as a person's
        worker = worker.removesuffix(PERSON_LABEL)
    return Note(
        note_id=row.note_id,
        queue=row.queue,
        task_id=row.task_id,
        worker=worker,
        key_id=row.key_id,
        text=row.text,
        created_at=rfc3339(row.created_at),
        kind=kind,
        subject=row.subject,
    )


def progress(row: ProgressRow | None) -> Progress | None:
    """Convert a progress row to its API model. Return None if no progress was reported."""
    if row is None or row.told_at is None:
        return None
    return Progress(row.line, row.fraction, rfc3339(row.told_at), row.fencing_token)


def updated_progress(
    tx: Transaction, task: TaskRow, line: str | None, fraction: float | None, checkpoint: str | None
) -> ProgressRow:
    """Return a task's progress row with the given values applied.

    If `line` or `fraction` is None, the value reported earlier in the same attempt is kept. If `checkpoint`
    is None, the last checkpoint is kept, even from an earlier attempt.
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
    """Return the questions that have the given row numbers, with their answers, oldest first."""
    return [question(row, tx.now) for row in question_rows(tx, numbers)]


def question_rows(tx: Transaction, numbers: Sequence[int]) -> list[QuestionRow]:
    """Return the question rows that have the given row numbers, oldest first."""
    return tx.all("each_question", questions=json_text(list(numbers))) if numbers else []


def question(row: QuestionRow, now: int) -> Question:
    """Convert a question row to its API model, including the answer if there is one."""
    answer = row.answer
    author = row.answered_by
    answered_at = row.answered_at
    timed_out = answered_at is None and row.expires_at is not None and row.expires_at <= now
    if answer is None and row.park_input is not None:
        timed_out = answered_at is None and row.park_input == TIMED_OUT
        if not timed_out:
            answer = row.park_input
            author = author or row.park_answered_by
            answered_at = answered_at or row.park_ended_at
    purpose, subject = meaning_of(row.purpose, row.subject)
    is_withdrawn = row.closed_as == "withdrawn"
    return Question(
        question_id=row.question_id,
        task_id=row.task_id,
        queue=row.queue,
        kind=row.kind,
        question=row.text,
        answer_schema=raw(row.answer_schema),
        park=row.park,
        asked_by=row.worker,
        asked_key=row.key_id,
        asked_at=rfc3339(row.asked_at),
        timed_out=timed_out,
        answer=NULL if is_withdrawn else raw(answer),
        answered_by=author,
        answered_at=rfc3339_or_none(answered_at),
        awaited=UNSET
        if row.wait_key is None
        else answered_at is None and not (timed_out or row.is_withdrawn),
        purpose=purpose,
        subject=subject,
        withdrawn_at=rfc3339_or_none(answered_at) if is_withdrawn else None,
    )


def _with_room(all_questions: list[Question]) -> list[Question]:
    """Return the questions in `all_questions`, with the total size of their answers capped.

    Every question is kept. If the answers do not all fit, the oldest answers are replaced with null.
    """
    room = ANSWERS_WITH_LEASE_BYTES_MAX
    fitted = []
    for question in reversed(all_questions):
        room -= len(bytes(question.answer))
        fitted.append(question if room >= 0 else structs.replace(question, answer=NULL))
    return fitted[::-1]
